"""A lab that Kubespray's own playbooks install. `lab.kubeadm.kubespray` is a faster imitation."""

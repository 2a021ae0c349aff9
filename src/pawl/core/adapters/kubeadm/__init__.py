"""Run kubeadm without the phases that pawl performs itself."""

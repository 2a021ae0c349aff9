"""Run kubeadm's upgrade phases, except those that pawl performs itself."""

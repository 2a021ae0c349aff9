"""A kubeadm lab that runs third-party software, and the clients of its applications."""

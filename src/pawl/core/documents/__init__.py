"""Read and write YAML and JSON in the dialect of kubectl, kubeadm, the kubelet and Helm."""

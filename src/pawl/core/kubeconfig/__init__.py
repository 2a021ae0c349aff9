"""Kubeconfig files, logins and TLS, shared by pawl's API clients and the prober."""

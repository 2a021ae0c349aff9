# The constant variables that differ from the sample inventory of Kubespray 2.31.
kubeconfig_localhost: true
unsafe_show_logs: true

# The lab needs neither IPVS nor dummy interfaces, and has no Calico or DNS autoscaler images.
kube_proxy_mode: iptables
enable_nodelocaldns: false
enable_dns_autoscaler: false
kube_network_plugin: cni

# The machines are containers that share the host's kernel and disk.
kube_proxy_conntrack_max_per_core: 0
kube_proxy_conntrack_min: 0
kubeadm_ignore_preflight_errors: [SystemVerification]
override_system_hostname: false
ping_access_ip: false
kubelet_config_extra_args_cgroupfs: {}
kubelet_image_gc_high_threshold: 100
eviction_hard: {nodefs.available: 1%}
containerd_use_systemd_cgroup: false
containerd_disable_apparmor: true
containerd_base_runtime_spec_rlimit_nofile: 4096
containerd_extra_runtime_args: {restrict_oom_score_adj: true}

# The template for containerd 1.x ignores containerd_extra_runtime_args, and needs `engine` and `root`.
containerd_max_container_log_line_size: "16384\n{{ 'restrict_oom_score_adj = true' if containerd_version is version('2', '<') else '' }}"
containerd_runc_runtime:
  name: runc
  type: io.containerd.runc.v2
  engine: ""
  root: ""
  base_runtime_spec: cri-base.json
  options: {SystemdCgroup: "false", NoNewKeyring: "true", BinaryName: /usr/local/bin/runc}

# nerdctl is a placeholder. kubeadm and the kubelet pull the images when they need them.
image_command_tool: crictl
download_container: false
nginx_image_tag: lab
containerd_registries_mirrors:
  - {prefix: "{{ kube_image_repo }}", mirrors: [{host: "{{ lab_mirror }}", capabilities: [pull, resolve]}]}
  - {prefix: "{{ docker_image_repo }}", mirrors: [{host: "{{ lab_mirror }}", capabilities: [pull, resolve]}]}

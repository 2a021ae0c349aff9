# Makes the lab's machines look like new virtual machines.
- hosts: all
  gather_facts: false
  tasks:
    - name: Remove the software that the machines inherit from the host
      ansible.builtin.shell: |
        set -eu
        mkdir -p /var/log/apt /var/cache/apt/archives/partial /usr/local/share/ca-certificates
        rm -rf /etc/apt/sources.list /etc/apt/sources.list.d/*
        dpkg --remove --force-depends containerd runc
        rm -f /etc/systemd/system/containerd.service
        chown {{ ansible_user }} /home/{{ ansible_user }}
      args:
        removes: /usr/bin/containerd
      vars:
        ansible_remote_tmp: /tmp/prepare
    - name: Set kernel parameters until the next reboot
      ansible.builtin.shell: |
        set -eu
        # Kubespray raises this host-wide limit unless it reads a high value.
        echo 1048576 >/run/max_user_instances
        mount --bind /run/max_user_instances /proc/sys/fs/inotify/max_user_instances
        sysctl -qw net.ipv6.conf.lo.disable_ipv6=0
        # The machines do not load sysctl.conf at boot. This unit hides the host-wide parameters.
        systemctl start pawl-cgroups.service
        sysctl -qp
      args:
        creates: /run/max_user_instances

# Prints the facts that identify the node on this host, one per line, without changing anything.
# usage: sh -c SCRIPT sh KUBELET_FLAGS_FILE CONTROL_PLANE_FILE...
printf 'machine-id %s\n' "$(cat /etc/machine-id 2>/dev/null || cat /var/lib/dbus/machine-id 2>/dev/null)"
printf 'name %s\n' "$(cat /proc/sys/kernel/hostname)"
# The files are read instead of the process, because the kubelet is stopped during its upgrade.
cat -- "$1" /etc/default/kubelet /etc/sysconfig/kubelet /etc/systemd/system/kubelet.service \
	/etc/systemd/system/kubelet.service.d/*.conf 2>/dev/null |
	sed -n 's/^[^#]*--hostname-override[= ]["'"'"']*\([A-Za-z0-9.-]*\).*/name \1/p'
shift
for file in "$@"; do
	if [ -e "$file" ]; then printf 'control-plane %s\n' "$file"; fi
done
echo end

# Prints the facts that identify the node on this host, one per line, without changing anything.
# usage: sh -c SCRIPT sh KUBELET_UNIT CONTROL_PLANE_MANIFEST_OR_UNIT... (after unit.sh)
printf 'machine-id %s\n' "$(cat /etc/machine-id 2>/dev/null || cat /var/lib/dbus/machine-id 2>/dev/null)"
printf 'name %s\n' "$(cat /proc/sys/kernel/hostname)"
# The unit is read instead of the process, because the kubelet is stopped during its upgrade.
print_unit "$1"
shift
for service; do
	case $service in
	/*) [ -e "$service" ] ;;
	*) { systemctl is-enabled -- "$service"; systemctl is-active -- "$service"; } 2>/dev/null | grep -qxE 'enabled|active' ;;
	esac && printf 'control-plane %s\n' "$service"
done
echo end

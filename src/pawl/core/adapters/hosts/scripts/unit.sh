# Functions that print the definition of a systemd unit for unit_reader.py. They change nothing.
# Each line is "unit-part<TAB>UNIT<TAB>KIND<TAB>NAME<TAB>VALUE". The VALUE of a file is its content in base64.
unit_properties='-p Id -p FragmentPath -p DropInPaths -p EnvironmentFiles -p NeedDaemonReload -p MainPID -p ControlGroup'

unit_part() { printf 'unit-part\t%s\t%s\t%s\t%s\n' "$unit_name" "$1" "$2" "${3-}"; }

unit_file() { # KIND PATH
	[ -f "$2" ] || return 0
	if content=$(base64 -w0 2>/dev/null <"$2"); then unit_part "$1" "$2" "$content"; else unit_part unreadable "$2"; fi
}

print_unit() ( # UNIT [OUTPUT_OF_SYSTEMCTL_SHOW]
	unit_name=$1 fragment='' drop_ins='' patterns='' stale='' newline='
'
	# shellcheck disable=SC2086
	shown=${2-$(systemctl show $unit_properties -- "$1" 2>/dev/null </dev/null)}
	! read -r value 2>/dev/null </proc/sys/kernel/hostname || unit_part specifier H "$value"
	! read -r value 2>/dev/null </etc/machine-id || unit_part specifier m "$value"
	IFS=$newline
	for line in $shown; do
		value=${line#*=}
		case $line in
		FragmentPath=*) fragment=$value ;;
		DropInPaths=*) drop_ins=$value ;;
		NeedDaemonReload=yes) stale=yes ;;
		EnvironmentFiles=?* | EnvironmentFile=?*) # older systemd uses the singular
			patterns=$patterns${value% (*}$newline
			case $value in *'*'*) ;; *'(ignore_errors=no)') unit_part required "${value% (*}" ;; esac
			;;
		*) unit_part property "${line%%=*}" "$value" ;;
		esac
	done
	[ -n "$fragment" ] || exit 0
	# pawl reloads systemd before it starts a changed unit, so files that are not loaded yet apply too.
	IFS=' '
	# shellcheck disable=SC2086
	set -- $drop_ins "/etc/systemd/system/$unit_name.d"/*.conf
	[ -z "$stale" ] || patterns=$patterns$(sed -n 's/^ *EnvironmentFile *= *-\{0,1\}//p' -- "$fragment" "$@" 2>/dev/null)
	unit_file fragment "$fragment"
	for path; do unit_file drop-in "$path"; done
	IFS=$newline
	for path in $patterns; do unit_file environment "$path"; done # systemd expands wildcards too
)

# Prints the names and versions that the installed packages provide. The output may include other names.
# usage: sh -c SCRIPT sh deb|rpm NAME...
format=$1 tool=dpkg-query
shift
[ "$format" = deb ] || tool=rpm
command -v "$tool" >/dev/null || { echo "the host has no $tool: set artifacts.package_format" >&2; exit 1; }
if [ "$format" = rpm ]; then
	rpm -q --provides --whatprovides -- "$@" || true # fails if one of the names is missing
else
	dpkg-query -W -f '${db:Status-Status} ${Package} = ${Version}, ${Provides}\n' |
		sed -n 's/^\(installed\|triggers-[a-z]*\) //p' | grep -F -- "$(printf '%s\n' "$@")" || true
fi

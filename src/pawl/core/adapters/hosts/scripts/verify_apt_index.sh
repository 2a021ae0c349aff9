# Lets apt verify the repository index on stdin, with the keys of each of the host's sources in turn.
# Prints "trusted", or apt's objections. apt uses neither the network nor the host's lists and hooks.
# usage: sh -c SCRIPT sh [DETACHED_SIGNATURE_AS_BASE64]
set -e
export LC_ALL=C
umask 022 # apt verifies as an unprivileged user
command -v apt-get >/dev/null || { echo "the host has no apt-get"; exit 0; }
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"
cd "$work"
mkdir repository keys none
if [ -n "${1:-}" ]; then
	cat >repository/Release
	printf %s "$1" | base64 -d >repository/Release.gpg
else
	cat >repository/InRelease
fi

list='' parts=''
eval "$(apt-config shell list Dir::Etc::sourcelist/f parts Dir::Etc::sourceparts/d)"
set -- /dev/null
for file in "$list" "$parts"/*.list "$parts"/*.sources; do
	[ ! -f "$file" ] || set -- "$@" "$file"
done
# Copy each distinct Signed-By field to a file. apt interprets its paths, fingerprints or inline key.
awk '
	function save() {
		if (key != "" && !disabled && !seen[key]++) { print key >("keys/" ++n); close("keys/" n) }
		key = ""; disabled = in_key = 0
	}
	{ sub(/\r$/, "") }
	FNR == 1 || /^$/ { save() }
	FILENAME !~ /\.sources$/ {
		sub(/#.*/, "")
		if ($1 == "deb" && match($0, /signed-by=[^] \t]+/)) {
			key = "Signed-By: " substr($0, RSTART + 10, RLENGTH - 10)
			gsub(/"/, "", key)
			save()
		}
		next
	}
	/^#/ { next }
	/^[ \t]/ { if (in_key) key = key "\n" $0; next }
	{ in_key = tolower($0) ~ /^signed-by:/; if (in_key) key = $0 }
	tolower($0) ~ /^enabled:[ \t]*(no|false|off|0)/ { disabled = 1 }
	END { save() }
' "$@"
: >keys/default # without the field, apt uses trusted.gpg and trusted.gpg.d

printf '#clear APT::Update;\n#clear Acquire::IndexTargets;\n' >apt.conf
for key in keys/*; do
	rm -rf lists
	mkdir -p lists/partial
	printf 'Types: deb\nURIs: copy:%s/repository\nSuites: ./\nAllow-Insecure: no\nAllow-Weak: no\n' "$work" |
		cat - "$key" >check.sources
	# pawl has already checked the index's dates.
	if apt-get -qq -c apt.conf -o Dir::Etc::sourcelist="$work/check.sources" -o Dir::Etc::sourceparts="$work/none" \
		-o Dir::State::lists="$work/lists" -o Dir::State::status=/dev/null -o Dir::Cache::pkgcache= \
		-o Dir::Cache::srcpkgcache= -o Acquire::Check-Valid-Until=false -o Acquire::Check-Date=false \
		update >>log 2>&1 && [ -n "$(find lists -maxdepth 1 -name '*InRelease' -o -name '*Release.gpg')" ]; then
		echo trusted
		exit 0
	fi
done
# Most attempts used an unrelated key, so an objection to the right key comes first.
{ grep -iE 'expire|EXPKEYSIG|revoke|REVKEYSIG|BADSIG' log || cat log; } | head -n 1 | sed 's/.*Release:* //'

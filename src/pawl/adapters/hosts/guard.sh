#!/bin/sh
# pawl's guard: every change on this host goes through here, under one lock, with the operator's
# epoch compared to the highest one ever accepted. An operator that was paused, or has a twin,
# holds a lower epoch and can do nothing more. Nothing here is built from data: each verb takes
# plain arguments. Exit codes: 0 done, 64 usage, 69 nobody answers at a socket, 74 the effect
# failed, 75 try again, 76 the order came outside its window, 77 fenced (the higher epoch is on
# stdout), 78 a needed tool is missing.
#
# usage: guard EPOCH_FILE EPOCH SECONDS WINDOW VERB [ARG...]
# EPOCH_FILE: one for each cluster that works on this host; the lock beside it is for all of them.
# SECONDS: how long to wait for the lock. Less than who called waits for the answer: what nobody
# waits for any more must not happen later.
# WINDOW: FROM-TO, when the order may be carried out, in hundredths of a second since this host's
# boot; "" for whenever it comes. FROM is what this host told before the others were looked at.
set -eu
umask 022
LC_ALL=C
export LC_ALL
PATH=$PATH:/usr/local/bin:/opt/bin # where they are without packages, and `sudo` does not look everywhere
unset http_proxy https_proxy HTTP_PROXY HTTPS_PROXY # kubeadm only connects to the cluster's own API
epoch_file=$1 epoch=$2 seconds=$3 window=$4 verb=$5
shift 5
stopped=$epoch_file.stopped drained=$epoch_file.drained
read -r boot </proc/sys/kernel/random/boot_id

fail() { code=$1; shift; echo "$*" >&2; exit "$code"; }
flush() { sync -- "$@" 2>/dev/null || sync; }
# As hashing.py has it, whose reason holds here too.
digest() { { openssl dgst -sha256 -r 2>/dev/null || sha256sum; } <"$1" | cut -d' ' -f1; }

# install_file DESTINATION TEMPORARY: rename in, keeping owner and mode of what was there.
install_file() {
	if [ -e "$1" ]; then
		chown --reference="$1" "$2"
		chmod --reference="$1" "$2"
	else
		chmod 0644 "$2"
	fi
	flush "$2"
	mv -f -- "$2" "$1"
	flush "$(dirname -- "$1")"
}

# order VERB UNIT: a systemd that is going down refuses, or does not answer; that says nothing of the
# unit, and whoever asks again after the reboot gets an answer.
order() {
	said=$(systemctl "$1" --no-block -- "$2" 2>&1) && return
	case $(systemctl is-system-running 2>/dev/null) in
	stopping | offline | unknown | '') fail 75 "the host is going down, or its systemd does not answer" ;;
	esac
	case $said in
	*'timed out'* | *'did not receive a reply'* | *'Did not receive a reply'* | *'onnection reset'*)
		fail 75 "its systemd does not answer: $said" ;;
	esac
	fail 74 "systemctl $1 failed: $said"
}

# reject_link PATH: the target of a link could be changed after verification by a user who cannot write to PATH.
reject_link() {
	[ ! -L "$1" ] || fail 74 "$1 is a symbolic link, which is not allowed for staged files: remove the link"
}

# verify DIRECTORY: compare its files with the SHA-256 list on stdin. What was compared is put on
# record in it with the size and time of change of each file, which nobody can set back: a reading of
# this host need not hash a file again until it has changed (facts.sh). A full disk has no room for that, and must not
# keep an old program from being started again.
verify() {
	[ -d "$1" ] || fail 74 "$1 does not exist"
	reject_link "$1"
	rm -f -- "$1/.sums"
	wanted=$(cat)
	stamps=$(find "$1" -maxdepth 1 -type f -printf '%f\t%s.%C@\n')
	printf '%s\n' "$wanted" | while read -r sum name; do
		reject_link "$1/$name"
		[ -n "$name" ] && [ "$(digest "$1/$name")" = "$sum" ] || fail 74 "${name:-what lies} in $1 is not what was approved"
	done || exit 74
	{ printf '%s\n' "$wanted" "$stamps" >"$1/.sums.new" && mv -f -- "$1/.sums.new" "$1/.sums"; } 2>/dev/null ||
		rm -f -- "$1/.sums.new"
}

# point DIRECTORY VERSION: make DIRECTORY/current name VERSION, by one rename.
point() {
	[ "$(readlink -- "$1/current" || true)" != "$2" ] || return 0
	ln -sfn -- "$2" "$1/.current.pawl"
	mv -T -f -- "$1/.current.pawl" "$1/current"
	flush "$1"
}

# lay FILE DESTINATION: copy a program beside where it is to be, and rename it in.
lay() {
	new=${2%/*}/.${2##*/}.pawl
	cp -- "$1" "$new"
	chmod 0755 -- "$new"
	flush "$new"
	mv -f -- "$new" "$2"
	flush "${2%/*}"
}

# put DIRECTORY/VERSION PLACE PROGRAM: SHA-256 list on stdin; give PROGRAM, and whatever else of that version has
# a file of its name in PLACE, the bytes of that version. Nothing where they have them.
put() {
	wanted=$(cat)
	[ ! -e "$2/$3" ] ||
		! printf '%s\n' "$wanted" | while read -r sum name; do
			[ ! -e "$2/$name" ] || [ "$(digest "$2/$name")" = "$sum" ] || exit 1
		done || return 0
	printf '%s\n' "$wanted" | verify "$1"
	lay "$1/$3" "$2/$3" # first, since its version tells what is to be kept
	for file in "$1"/*; do
		[ ! -e "$2/${file##*/}" ] || lay "$file" "$2/${file##*/}"
	done
}

# patiently LOG BUSY COMMAND...: install packages. What it says goes to LOG, so that it ends well even when who called is
# gone. Others (unattended-upgrades, dnf-automatic) may install for minutes: LOG then holds BUSY, and it is tried again.
# Who called waits as long for the guard's own lock, and for the packages themselves.
patiently() {
	log=$1 busy=$2 left=$((seconds / 2))
	shift 2
	until (umask 077 && "$@" >"$log" 2>&1 </dev/null); do
		grep -q "$busy" "$log" || fail 74 "$1 could not install them; $log there says: $(tail -n 5 -- "$log" | tr '\n' ' ')"
		[ "$left" -gt 0 ] || fail 75 "another package manager is at work there"
		left=$((left - 1))
		sleep 1
	done
}

# by_rpm PACKAGE...: install these, whatever is there. What `versionlock` of yum, dnf or dnf5 names stays locked, at the
# new release: `kubelet-0:1.36.0-1.*`, yum's `0:kubelet-1.36.0-1.*`, or `value = "1.36.0-1"` below its name.
by_rpm() {
	command -v rpm >/dev/null || fail 78 "rpm is not installed there"
	# It waits for another's lock itself, and without end, only where it has a terminal.
	patiently "$epoch_file.rpm.log" 'transaction lock' rpm -U --oldpackage --replacepkgs "$@"
	lists=$(sed -n 's/^locklist *= *//p' /etc/dnf/plugins/versionlock.conf /etc/yum/pluginconf.d/versionlock.conf 2>/dev/null || true)
	for list in $lists /etc/dnf/plugins/versionlock.list /etc/dnf/versionlock.toml; do
		[ -e "$list" ] || continue
		for package; do
			name=${package%.rpm}
			now=$(rpm -qp --qf '%{VERSION}-%{RELEASE}' "$package" 2>/dev/null)
			sed -i --follow-symlinks \
				-e "s/^\([0-9]*:\)\{0,1\}$name-\([0-9]*:\)\{0,1\}[0-9][^ -]*-[^ ]*$/\1$name-\2$now.*/" \
				-e "/^ *name *= *\"$name\"/,/^ *\[\[packages]]/s/^\( *value *= *\"\([0-9]*:\)\{0,1\}\)[0-9][^\":]*-[^\"]*/\1$now/" "$list"
		done
		flush "$list"
	done
	systemctl daemon-reload
}

# by_package DIRECTORY PACKAGE...: install these.
by_package() {
	cd -- "$1"
	shift
	case $1 in *.rpm)
		by_rpm "$@"
		return
		;;
	esac
	command -v dpkg >/dev/null || fail 78 "dpkg is not installed there"
	held=$epoch_file.held
	# dpkg takes a package off hold as it installs it. What was held is kept until that is fixed, also
	# for who installs them after an attempt that was cut off.
	if [ ! -e "$held" ]; then
		for package; do
			dpkg-query -W -f '${Package} ${db:Status-Want}\n' "${package%.deb}" 2>/dev/null || true
		done | sed -n '/ hold$/p' >"$held.new"
		mv -f -- "$held.new" "$held"
	fi
	export DEBIAN_FRONTEND=noninteractive
	patiently "$epoch_file.dpkg.log" 'locked by another process' \
		dpkg --force-confdef --force-confold --force-downgrade -i "$@"
	dpkg --set-selections <"$held"
	rm -f -- "$held"
	systemctl daemon-reload
}

# keep COMPONENT MANIFEST: copy a static pod's manifest to where a start takes it from, as a whole or not at all. A
# copy of before is good for as long as nobody has changed the manifest since.
keep() {
	kept=$stopped/$1/pod.yaml
	[ ! -e "$kept" ] || [ "$2" -nt "$kept" ] || return 0
	(umask 077 && mkdir -p -- "${kept%/*}")
	cp -p -- "$2" "$kept.new"
	flush "$kept.new"
	mv -f -- "$kept.new" "$kept"
}

# start COMPONENT UNIT: what it was stopped for is over.
start() {
	systemctl reset-failed -- "$2" 2>/dev/null || true
	order start "$2"
	rm -rf -- "${stopped:?}/$1"
}

case $epoch in '' | *[!0-9]*) fail 64 "the epoch must be a number" ;; esac
mkdir -p -- "$(dirname -- "$epoch_file")"
umask 077 # who may read the lock may hold it, and with it the start of what was stopped here
exec 9>>"$(dirname -- "$epoch_file")/lock"
umask 022
flock -w "$seconds" 9 || fail 75 "another pawl process is at work on this host"

seen=0
[ ! -e "$epoch_file" ] || seen=$(cat -- "$epoch_file") || fail 74 "$epoch_file cannot be read"
case $seen in '' | *[!0-9]* | ???????????*) fail 74 "$epoch_file does not hold an epoch" ;; esac
[ "$epoch" -ge "$seen" ] || { echo "$seen"; fail 77 "epoch $epoch is behind $seen"; }
if [ "$epoch" -gt "$seen" ]; then
	echo "$epoch" >"$epoch_file.new" || fail 74 "$epoch_file cannot be written: is its disk full?"
	flush "$epoch_file.new"
	mv -f -- "$epoch_file.new" "$epoch_file"
	flush "$(dirname -- "$epoch_file")"
fi
if [ -n "$window" ]; then
	read -r up _ </proc/uptime
	up=${up%.*}${up#*.}
	{ [ "$up" -ge "${window%-*}" ] && [ "$up" -le "${window#*-}" ]; } ||
		fail 76 "the order came $((up - ${window%-*}))0 ms after the others were looked at: later than policy.timeouts.check_ttl allows"
fi

case $verb in
claim) # prints what operators have taken out of service for a while, and nobody has put back since:
	# "stopped COMPONENT EPOCH VERSION" and "drained SERVER EPOCH", a line each
	for record in "$stopped"/*/record; do
		[ -e "$record" ] || continue
		component=${record%/record}
		component=${component##*/}
		{ read -r by && read -r since && read -r _ && read -r version && read -r flags && read -r unit; } \
			<"$record" || since=''
		if [ -e "$stopped/$component/pod.yaml" ]; then # a boot starts no pod whose manifest is away
			back=$([ ! -e "$flags" ] || echo yes)
		else
			back=$([ "$since" = "$boot" ] && [ "$(systemctl is-active -- "$unit")" != active ] || echo yes)
		fi
		if [ -n "$back" ]; then
			rm -rf -- "${stopped:?}/$component"
		else
			echo "stopped $component $by $version"
		fi
	done
	for record in "$drained"/*; do
		[ -e "$record" ] || continue
		{ read -r by && read -r since; read -r mover || mover=''; } <"$record" || since=''
		case $mover in /*) [ -e "$mover" ] || since=$boot ;; esac # a boot starts no pod whose manifest is away
		if [ "$since" = "$boot" ] || [ "$since" = always ]; then echo "drained ${record##*/} $by"; else rm -f -- "$record"; fi
	done
	;;
plan) # DIGEST running|ended: record the status of a verified plan, so that another machine can resume or roll it back
	mkdir -p -- "$epoch_file.plans"
	echo "$2" >"$epoch_file.plans/$1.new"
	install_file "$epoch_file.plans/$1" "$epoch_file.plans/$1.new"
	;;
commit) # UPLOADED FINAL: SHA-256 list on stdin; verify, flush, rename in beside the others
	uploaded=$1 final=$2
	sums=$(cat)
	if [ -d "$uploaded" ]; then
		chmod 0755 -- "$uploaded" "$uploaded"/*
		printf '%s\n' "$sums" | verify "$uploaded"
		flush "$uploaded"/*
		if [ -d "$final" ]; then
			# The same version again (a repair): the files are swapped in one by one.
			find "$uploaded" -mindepth 1 -exec mv -f -t "$final" -- {} +
			rm -rf -- "$uploaded"
			printf '%s\n' "$sums" | verify "$final"
		else
			mv -- "$uploaded" "$final"
		fi
		flush "$(dirname -- "$final")"
	else # it lies there already
		printf '%s\n' "$sums" | verify "$final"
	fi
	;;
switch) # DIRECTORY VERSION: SHA-256 list on stdin; compare, point DIRECTORY/current at VERSION
	verify "$1/$2"
	point "$1" "$2"
	;;
write) # FILE OLD NEW: replace FILE by stdin if its content has the SHA-256 OLD, and stdin has NEW
	[ ! -L "$1" ] || set -- "$(readlink -f -- "$1")" "$2" "$3" # what a link names changes, and the link stays
	now=absent
	[ ! -e "$1" ] || now=$(digest "$1")
	[ "$now" = "$2" ] || fail 75 "$1 was changed by somebody else meanwhile"
	mkdir -p -- "$(dirname -- "$1")"
	rm -f -- "$1.pawl"
	(umask 077 && cat >"$1.pawl")
	# A connection that breaks ends stdin as its end would.
	if [ "$(digest "$1.pawl")" != "$3" ]; then
		rm -f -- "$1.pawl"
		fail 75 "what is to stand in $1 did not arrive as a whole"
	fi
	install_file "$1" "$1.pawl"
	;;
replace) # DIRECTORY VERSION PLACE NOW: as `switch`, where the unit starts a plain file in PLACE. The programs
	# there, of version NOW ("" for none), are kept as DIRECTORY/NOW before others take their place.
	wanted=$(cat)
	if [ "$2" != "$4" ]; then
		printf '%s\n' "$wanted" | verify "$1/$2"
		if [ -n "$4" ]; then
			mkdir -p -- "$1/$4"
			for file in "$1/$2"/*; do
				[ ! -e "$3/${file##*/}" ] || lay "$3/${file##*/}" "$1/$4/${file##*/}"
			done
			(cd -- "$1/$4" && sha256sum -- *) | verify "$1/$4"
		fi
	fi
	printf '%s\n' "$wanted" | put "$1/$2" "$3" "${1##*/}"
	;;
stop) # COMPONENT UNIT [DIRECTORY VERSION FLAGS_FILE PLACE]: order the stop; who called waits, so that the lock is
	# not held meanwhile. With the four, it is to run again soon, and what it ran with is put on record
	# first, with the SHA-256 list on stdin: should this operator never come back, the next one finds
	# it (`claim`, `revive`). PLACE is where the plain file lies that the unit starts, "" for none.
	rm -rf -- "${stopped:?}/$1"
	if [ $# -gt 2 ]; then
		mkdir -p -- "$stopped/$1"
		cat >"$stopped/$1/sums"
		[ ! -e "$5" ] || cp -p -- "$5" "$stopped/$1/flags"
		printf '%s\n' "$epoch" "$boot" "$3" "$4" "$5" "$2" "$6" >"$stopped/$1/record"
	fi
	order stop "$2"
	;;
start) # COMPONENT UNIT
	start "$1" "$2"
	;;
revive) # COMPONENT UNIT: start it as it ran before it was stopped; nothing where that has happened
	[ -e "$stopped/$1/record" ] || exit 0
	{ read -r _; read -r _; read -r directory; read -r version; read -r flags; read -r _; read -r place || place=''; } \
		<"$stopped/$1/record"
	if [ -n "$place" ]; then
		put "$directory/$version" "$place" "$1" <"$stopped/$1/sums"
	else
		verify "$directory/$version" <"$stopped/$1/sums"
		packages=$(sed -n 's/^[^ ]*  \(.*\.\(deb\|rpm\)\)$/\1/p' "$stopped/$1/sums")
		if [ -n "$packages" ]; then
			# shellcheck disable=SC2086
			by_package "$directory/$version" $packages
		else
			point "$directory" "$version"
		fi
	fi
	[ ! -L "$flags" ] || flags=$(readlink -f -- "$flags") # as `write` does
	if [ -e "$stopped/$1/flags" ] && [ "$(digest "$stopped/$1/flags")" != "$(digest "$flags")" ]; then
		cp -p -- "$stopped/$1/flags" "$flags.pawl"
		install_file "$flags" "$flags.pawl"
	fi
	start "$1" "$2"
	;;
keep) # COMPONENT MANIFEST: so that it can be changed; the pod goes on as it is
	keep "$1" "$2"
	;;
park) # COMPONENT MANIFEST VERSION: take a static pod's manifest away, so that the kubelet ends the pod;
	# who called waits. It is kept for `place`: as it is to be, and for whoever takes over as it was.
	if [ -e "$2" ]; then
		keep "$1" "$2"
		cp -p -- "$stopped/$1/pod.yaml" "$stopped/$1/before.yaml"
		[ -z "$3" ] || printf '%s\n' "$epoch" "$boot" '' "$3" "$2" '' >"$stopped/$1/record"
		flush "$stopped/$1"/*
		rm -f -- "$2"
		flush "$(dirname -- "$2")"
	fi
	;;
place) # COMPONENT MANIFEST pod|before: put it back, as it is to be or as it was; the kubelet starts it.
	# Nothing where it is there, or (before) was put back since.
	[ "$3" = pod ] || [ -e "$stopped/$1/before.yaml" ] || exit 0
	if [ ! -e "$2" ]; then
		[ -e "$stopped/$1/$3.yaml" ] || fail 74 "$2 is not there, nor kept anywhere"
		new=$(dirname -- "$2")/.$1.pawl # the kubelet reads no file whose name begins with a dot
		cp -p -- "$stopped/$1/$3.yaml" "$new"
		flush "$new"
		mv -f -- "$new" "$2"
		flush "$(dirname -- "$2")"
		rm -rf -- "${stopped:?}/$1"
	else
		rm -f -- "$stopped/$1/record" "$stopped/$1/before.yaml"
	fi
	;;
address) # leave|join NAME MOVER: have this host give up an address that moves between hosts, or take part
	# again. MOVER is the unit that gives it the address, or the manifest of such a static pod. That it is out
	# is put on record first, as a drain is.
	aside=$epoch_file.aside/${3##*/}
	if [ "$1" = leave ]; then
		mkdir -p -- "$drained"
		printf '%s\n' "$epoch" "$boot" "$3" >"$drained/$2"
		case $3 in
		/*)
			if [ -e "$3" ]; then
				(umask 077 && mkdir -p -- "${aside%/*}")
				cp -p -- "$3" "$aside"
				flush "$aside"
				rm -f -- "$3"
			fi
			;;
		*) order stop "$3" ;;
		esac
	else
		case $3 in
		/*)
			if [ ! -e "$3" ]; then
				[ -e "$aside" ] || fail 74 "$3 is not there, nor kept anywhere"
				new=${3%/*}/.${3##*/}.pawl # the kubelet reads no file whose name begins with a dot
				cp -p -- "$aside" "$new"
				flush "$new"
				mv -f -- "$new" "$3"
			fi
			;;
		*) order start "$3" ;;
		esac
		rm -f -- "$drained/$2"
	fi
	;;
package) # DIRECTORY PACKAGE...: SHA-256 list on stdin; compare, and install these packages from there
	verify "$1"
	by_package "$@"
	;;
kubeadm) # DIRECTORY ARG...: verify and run the kubeadm in DIRECTORY, and print its output. stdin has one "NAME BASE64" line
	# for each file in its working directory, an empty line, and the SHA-256 list. The list is last, so that truncated
	# input fails verification. The output goes to a file first, so that kubeadm survives a lost connection.
	input=$(cat) binary=$1/kubeadm log=$epoch_file.kubeadm.log work=$epoch_file.kubeadm
	printf '%s\n' "$input" | sed -n '/^$/,$ { /./p; }' | verify "$1"
	shift
	umask 077
	rm -rf -- "$work"
	mkdir -- "$work"
	cd -- "$work"
	printf '%s\n' "$input" | while read -r name content && [ -n "$name" ]; do
		printf '%s\n' "$content" | base64 -d >"./${name##*/}"
	done
	"$binary" "$@" >"$log" 2>&1 </dev/null ||
		fail 74 "kubeadm $* failed. The end of $log: $(tail -n 5 -- "$log" | tr '\n' ' ')"
	rm -rf -- "$work"
	cat -- "$log"
	;;
renew) # have the kubeadm that is installed renew every certificate that it has made for this host
	command -v kubeadm >/dev/null || fail 78 "kubeadm is not installed there"
	log=$epoch_file.kubeadm.log
	(umask 077 && kubeadm certs renew all >"$log" 2>&1 </dev/null) ||
		fail 74 "kubeadm certs renew did not succeed; $log there says: $(tail -n 5 -- "$log" | tr '\n' ' ')"
	;;
remove) # DIRECTORY: a throw-away one that pawl made
	case $1 in */pawl-* | */.pawl-*) rm -rf -- "$1" ;; *) fail 64 "$1 is not pawl's" ;; esac
	;;
sweep) # PREFIX: the throw-away directories of operators before this one, which died or lost the host
	for left in "$1"*; do
		case $left in *-"$epoch") ;; */pawl-* | */.pawl-*) rm -rf -- "$left" ;; esac
	done
	;;
socket) # SOCKET [drain|ready SERVER]: one command from stdin to a unix socket, its answer to stdout.
	# That a load balancer's server is drained is put on record first, as a stop is.
	command -v socat >/dev/null || fail 78 "socat is not installed there"
	if [ "${2-}" = drain ]; then
		mkdir -p -- "$drained"
		printf '%s\n' "$epoch" "$boot" >"$drained/$3"
	fi
	socat -t 5 - "UNIX-CONNECT:$1" 2>/dev/null || fail 69 "nobody listens there"
	[ "${2-}" != ready ] || rm -f -- "$drained/$3"
	;;
balancer) # drain|returns|ready SERVER: put on record that this host's server is out of a load balancer
	# which keeps no record itself, such as a cloud's; no reboot puts it back
	case $1 in
	drain)
		mkdir -p -- "$drained"
		printf '%s\n' "$epoch" always >"$drained/$2"
		;;
	ready) rm -f -- "$drained/$2" ;;
	esac
	;;
*) fail 64 "unknown verb $verb" ;;
esac

# Connects standard input and output to TCP port $2 at address $1, and prints "+" once connected.
# Requires bash, for /dev/tcp.
# shellcheck disable=SC3025
exec 3<>"/dev/tcp/$1/$2" || exit 1
printf +
exec 4<&0
# When either direction ends, the other is stopped: by `kill`, or by sshd closing the input.
{
	cat <&4 >&3
	kill $$
} >/dev/null 2>&1 &
exec cat <&3

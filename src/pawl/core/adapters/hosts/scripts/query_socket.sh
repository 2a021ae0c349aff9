# Sends stdin to a Unix socket, and prints the response.
# usage: sh -c SCRIPT sh SOCKET
command -v socat >/dev/null || { echo "socat is not installed on the host" >&2; exit 78; }
socat -t 5 - "UNIX-CONNECT:$1" 2>/dev/null || { echo "nothing is listening" >&2; exit 69; }

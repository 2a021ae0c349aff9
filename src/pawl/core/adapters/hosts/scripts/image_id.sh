# Defines `identity` (after crictl.sh).
identity() { # IMAGE: print its ID; fails if the host does not have the image
	crictl inspecti --output go-template --template '{{.status.id}}' "$1" 2>/dev/null
}

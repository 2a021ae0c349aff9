# Copies programs out of a container image into a directory, and the image's ID as .image; prints those that it lacks. They
# are taken as bytes, never run or followed as links. The image is pulled where the host has none of that name, or PULL is
# not "": no registry may have an old one any more, or by now another one under the name of what runs.
# usage: sh -c SCRIPT sh IMAGE COMPONENT DIRECTORY PULL PROGRAM... (after `identity` and `write`)
set -eu
image=$1 component=$2 into=$3 pull=$4
shift 4
{ [ -z "$pull" ] && identity "$image" >/dev/null; } || crictl pull "$image" >/dev/null || identity "$image" >/dev/null
id=$(identity "$image")
store=$(crictl imagefsinfo)
images=$(printf '%s\n' "$store" | sed -n 's/.*"\(\/[^"]*-images\)".*/\1/p' | head -n 1)
if [ -n "$images" ]; then
	# CRI-O has the content of each layer in a directory, by containers/storage: the image names the newest one, and that
	# those below it.
	top=$(tr '{' '\n' <"$images/images.json" | sed -n "s/^\"id\":\"${id#sha256:}\",.*\"layer\":\"\([0-9a-f]*\)\".*/\1/p")
	cd -- "${images%-images}"
	[ -d "${top:-none}/diff" ] || { echo "$image has no layers of overlay in $PWD" >&2; exit 78; }
	layers=$top/diff
	[ ! -e "$top/lower" ] || layers="$layers $(tr : ' ' <"$top/lower")"
else
	command -v ctr >/dev/null || { echo "ctr is not installed there" >&2; exit 78; }
	# It takes overlayfs unless it is told what containerd is configured with, and on ZFS there is none.
	snapshotter=$(printf '%s\n' "$store" | grep -o 'containerd[.]snapshotter[.]v1[.][a-z0-9-]*' | head -n 1)
	export CONTAINERD_SNAPSHOTTER="${snapshotter##*.}"
	layers=$(mktemp -d /var/tmp/pawl-image-XXXXXXXX)
	trap 'ctr -n k8s.io images unmount --rm "$layers" >/dev/null 2>&1 || true; rmdir "$layers"' EXIT
	ctr -n k8s.io images mount "$image" "$layers" >/dev/null
fi
another() { # WHY
	echo "$image may start another program than /usr/local/bin/$component, which is compared: $1." \
		"Remove it there (crictl rmi), and have the registry serve the released image" >&2
	exit 78
}
# A manifest names the program without its directory, so the image's own PATH and links choose among all of that name.
for layer in $layers; do
	other=$(cd -- "$layer" && find . -name "$component" \
		\( -type l -o -type f -perm /111 ! -path "./usr/local/bin/$component" \) -print -quit)
	[ -z "$other" ] || another "it has ${other#.}, which is a link or a second one"
	# A link on the way to the binaries would be resolved on the host here, but inside the container at run time.
	for parent in usr usr/local usr/local/bin; do
		[ ! -L "$layer/$parent" ] || another "its /$parent is a symbolic link"
	done
done
mkdir -p -- "$into"
for name; do
	for layer in $layers; do
		file=$layer/usr/local/bin/$name
		if [ -e "$file" ] || [ -L "$file" ]; then break; fi
	done
	if [ -f "$file" ] && [ ! -L "$file" ]; then
		write "$into/$name" <"$file"
	else
		[ "$name" != "$component" ] || another "it has no such file"
		echo "$name"
	fi
done
[ "$(identity "$image")" = "$id" ] || { echo "$image was given to another image meanwhile" >&2; exit 75; }
echo "$id" | write "$into/.image"

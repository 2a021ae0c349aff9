# Copies binaries from a container image into a directory, saves the image ID there as .image, and prints the names of
# binaries that the image does not contain. Nothing in the image is run, and links are not followed. The image is pulled only
# if the host does not have it or PULL is not empty, because a registry may have deleted or replaced an old tag.
# usage: sh -c SCRIPT sh IMAGE COMPONENT DIRECTORY PULL BINARY... (after `identity` and `write`)
set -eu
image=$1 component=$2 into=$3 pull=$4
shift 4
if [ -n "$pull" ] || ! id=$(identity "$image"); then
	crictl pull "$image" >/dev/null || true
	id=$(identity "$image")
fi
store=''
[ "${other_runtime-}" = docker ] || store=$(crictl imagefsinfo)
images=$(printf '%s\n' "$store" | sed -n 's/.*"\(\/[^"]*-images\)".*/\1/p' | head -n 1)
if [ "${other_runtime-}" = docker ]; then
	# Exporting a container that never starts works with every storage driver.
	scratch=$(mktemp -d /var/tmp/pawl-image-XXXXXXXX)
	container=${scratch##*/} layers=$scratch/root
	trap 'docker rm --volumes "$container" >/dev/null 2>&1 || true; rm -rf -- "$scratch"' EXIT
	docker create --name "$container" --network none --entrypoint /nonexistent -- "$id" >/dev/null
	mkdir -- "$layers"
	{ docker export "$container" && : >"$scratch/complete"; } | tar -x --no-same-owner --ignore-zeros -C "$layers"
	[ -e "$scratch/complete" ] || exit 74
elif [ -n "$images" ]; then
	# CRI-O (containers/storage) keeps each layer in a directory. The image refers to its top layer, which lists the
	# lower layers.
	top=$(tr '{' '\n' <"$images/images.json" | sed -n "s/^\"id\":\"${id#sha256:}\",.*\"layer\":\"\([0-9a-f]*\)\".*/\1/p")
	cd -- "${images%-images}"
	[ -d "${top:-none}/diff" ] || { echo "$image has no overlay layers in $PWD" >&2; exit 78; }
	layers=$top/diff
	[ ! -e "$top/lower" ] || layers="$layers $(tr : ' ' <"$top/lower")"
else
	command -v ctr >/dev/null || { echo "ctr is not installed on the host" >&2; exit 78; }
	# ctr defaults to overlayfs, which is not available on ZFS, so pass the snapshotter that containerd uses.
	snapshotter=$(printf '%s\n' "$store" | grep -o 'containerd[.]snapshotter[.]v1[.][a-z0-9-]*' | head -n 1)
	export CONTAINERD_SNAPSHOTTER="${snapshotter##*.}"
	layers=$(mktemp -d /var/tmp/pawl-image-XXXXXXXX)
	trap 'ctr -n k8s.io images unmount --rm "$layers" >/dev/null 2>&1 || true; rmdir "$layers"' EXIT
	ctr -n k8s.io images mount "$image" "$layers" >/dev/null
fi
reject_image() { # REASON
	echo "$image may run a binary other than /usr/local/bin/$component, which pawl verifies: $1." \
		"Remove the image from the host (crictl rmi), and make sure that the registry serves the released image" >&2
	exit 78
}
# A manifest names the binary without a directory, so the PATH and links in the image decide which file runs.
for layer in $layers; do
	other=$(cd -- "$layer" && find . -name "$component" \
		\( -type l -o -type f -perm /111 ! -path "./usr/local/bin/$component" \) -print -quit)
	[ -z "$other" ] || reject_image "it contains ${other#.}, which is a link or a second binary of that name"
	# A link in a parent directory would be resolved on the host here, but inside the container at run time.
	for parent in usr usr/local usr/local/bin; do
		[ ! -L "$layer/$parent" ] || reject_image "its /$parent is a symbolic link"
	done
done
(umask 022 && mkdir -p -- "$into")
for name; do
	for layer in $layers; do
		file=$layer/usr/local/bin/$name
		if [ -e "$file" ] || [ -L "$file" ]; then break; fi
	done
	if [ -f "$file" ] && [ ! -L "$file" ]; then
		write "$into/$name" <"$file"
	else
		[ "$name" != "$component" ] || reject_image "it does not contain that file"
		echo "$name"
	fi
done
[ "$(identity "$image")" = "$id" ] || { echo "the tag $image was moved to another image during extraction" >&2; exit 75; }
echo "$id" | write "$into/.image"

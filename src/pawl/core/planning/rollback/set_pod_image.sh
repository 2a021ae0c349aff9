# usage: sh -ec SCRIPT sh MANIFEST HOLDING_DIRECTORY COMPONENT VERSION
file="$2/$3.yaml"
test -e "$file" || file=$1
new="${file%/*}/.$3.pawl"
cp --preserve=all -- "$file" "$new"
sed -E -e "s#^( *image: .*/$3:)[0-9.]+-[0-9]+(@[a-z0-9:]+)?#\1$4-0#;t" -e "s#^( *image: .*/$3:v?)[A-Za-z0-9_.@:-]+#\1$4#" "$file" >"$new"
mv -f -- "$new" "$file"

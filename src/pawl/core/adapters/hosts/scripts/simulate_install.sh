# usage: sh -c SCRIPT sh DIRECTORY PACKAGE
# shellcheck disable=SC2164
cd -- "$1"
LC_ALL=C
export LC_ALL
report_missing() { echo "error: the host has no $1: set artifacts.package_format"; exit; }
case $2 in
*.rpm)
	command -v rpm >/dev/null || report_missing rpm
	rpm -U --test --oldpackage --replacepkgs ./*.rpm </dev/null 2>&1 || true
	;;
*)
	command -v dpkg >/dev/null || report_missing dpkg
	command -v apt-get >/dev/null || exit 0
	apt-get -q --simulate --no-remove --no-install-recommends --allow-downgrades \
		--allow-change-held-packages -o Dir::State::Lists=/nonexistent \
		-o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts=/dev/null \
		-o Dir::Cache::pkgcache= -o Dir::Cache::srcpkgcache= \
		install ./*.deb </dev/null 2>&1 || true
	;;
esac

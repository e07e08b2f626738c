#!/usr/bin/env bash
# Packs a compiled program as tar.gz and deb into target/dist, and stages it for the Dockerfile.
set -euo pipefail
program=$(realpath -e "${2:?usage: packaging/assemble.sh amd64|arm64|armhf PROGRAM}")
cd "$(dirname "$0")/.."
source packaging/common.sh
select_architecture "$1"
select_emulator
use_time_of_commit
umask 022
maintainer=${MAINTAINER:-The Ferrolite authors <maintainers@ferrolite.invalid>}
stage=$(mktemp -d)
trap 'rm -rf "$stage"' EXIT
# Laid out like /usr or /usr/local.
prefix=$stage/$archive

# Writes what the program prints for the other arguments to the file $1.
share() {
    mkdir -p "$prefix/share/${1%/*}"
    "${emulator[@]}" "$program" "${@:2}" >"$prefix/share/$1"
}

fill_prefix() {
    local doc=$prefix/share/doc/ferrolite
    install -D "$program" "$prefix/bin/ferrolite"
    install -Dm644 -t "$prefix/lib/systemd/system" packaging/systemd/ferrolite.service
    install -Dm644 packaging/systemd/ferrolite.sysusers "$prefix/lib/sysusers.d/ferrolite.conf"
    install -Dm644 -t "$doc" README.md CHANGELOG.md LICENSE packaging/systemd/ferrolite.conf
    install -m644 src/api/licenses.txt "$doc/THIRD-PARTY-NOTICES"
    cp -r --no-preserve=mode docs "$doc"
    share man/man1/ferrolite.1 help -man
    share bash-completion/completions/ferrolite completions bash
    share zsh/site-functions/_ferrolite completions zsh
    share fish/vendor_completions.d/ferrolite.fish completions fish
}

make_archive() {
    tar -C "$stage" --sort=name --owner=0 --group=0 --numeric-owner --mtime="@$SOURCE_DATE_EPOCH" -c "$archive" |
        gzip -n >"$dist/$archive.tar.gz"
}

make_deb() {
    local root=$stage/deb doc=$stage/deb/usr/share/doc/ferrolite size
    mkdir -p "$root"/{DEBIAN,etc/ferrolite,lib}
    cp -r "$prefix" "$root/usr"
    mv "$root/usr/lib/systemd" "$root/lib"
    mv "$root/usr/share/zsh/"{site-functions,vendor-completions}
    mv "$doc/ferrolite.conf" "$root/etc/ferrolite"
    mv "$doc/LICENSE" "$doc/copyright"
    printf '\nTHIRD-PARTY-NOTICES in this directory has the licences of the linked libraries.\n' >>"$doc/copyright"
    printf 'ferrolite (%s-1) stable; urgency=medium\n\n  * See CHANGELOG.md.\n\n -- %s  %s\n' \
        "$version" "$maintainer" "$(date -uRd "@$SOURCE_DATE_EPOCH")" >"$doc/changelog.Debian"
    gzip -9n "$doc/changelog.Debian" "$root/usr/share/man/man1/ferrolite.1"
    install -Dm644 packaging/debian/lintian-overrides "$root/usr/share/lintian/overrides/ferrolite"
    install -t "$root/DEBIAN" packaging/debian/{postinst,prerm,postrm}
    echo /etc/ferrolite/ferrolite.conf >"$root/DEBIAN/conffiles"
    (cd "$root" && find lib usr -type f -print0 | LC_ALL=C sort -z | xargs -0 md5sum >DEBIAN/md5sums)
    size=$(du -sk --apparent-size "$root" | cut -f1)
    cat >"$root/DEBIAN/control" <<END
Package: ferrolite
Version: $version-1
Architecture: $arch
Maintainer: $maintainer
Installed-Size: $size
Depends: libc6 (>= $glibc), adduser
Recommends: ca-certificates
Section: database
Priority: optional
Description: replicated SQLite database with an HTTP API
 Ferrolite keeps one SQLite database on one or several machines, replicated
 with Raft. It speaks the HTTP API of rqlite. This package has the server,
 its shell and backup tools, and a systemd service.
END
    dpkg-deb --root-owner-group -Zxz --build "$root" "$dist/ferrolite_$version-1_$arch.deb" >&2
}

# Under the name that container builders have for the architecture.
stage_for_image() {
    local image=$dist/image/${arch/armhf/arm}
    install -D "$program" "$image/bin/ferrolite"
    install -Dm644 -t "$image/share/doc/ferrolite" "$prefix"/share/doc/ferrolite/{LICENSE,THIRD-PARTY-NOTICES}
}

mkdir -p "$dist"
fill_prefix
make_archive
make_deb
stage_for_image
(cd "$dist" && sha256sum ferrolite?"$version"-*.{tar.gz,deb} >SHA256SUMS)

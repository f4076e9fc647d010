# ./rpm builds this package. Its scripts correspond to those in debian/.

# The binaries stay as they are in the other files of the release.
%global __os_install_post %{nil}
%global debug_package %{nil}
%global _build_id_links none
%global _binary_payload w9.zstdio
%global _buildhost starling
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: starling
Version: %{package_version}
Release: %{package_release}
Summary: CDN in one binary
License: Apache-2.0
# rpmbuild adds the versions of the libraries that the symbols of the binaries need.
Requires: systemd
Requires(pre,post,preun): systemd
Recommends: ca-certificates
Suggests: logrotate

%description
Every node is an edge cache with a disk, TLS and HTTP/2. Nodes find each other,
share one cache per place, shield the origin, and purge by URL, tag, host or
prefix, with proof. Load and health become BGP routes and DNS answers.

%install
dpkg-deb --extract "$DEBIAN_PACKAGE" %{buildroot}
cd %{buildroot}/usr/share
mv zsh/vendor-completions zsh/site-functions
# Debian's copyright file refers to a text that only Debian has.
rm doc/starling/changelog.Debian.gz doc/starling/copyright
install -D -m 644 "%{packaging}/../../LICENSE" licenses/starling/LICENSE
mv doc/starling/licences.gz licenses/starling/

%pre
# The group must exist before /etc/starling is unpacked.
systemd-sysusers --replace=/usr/lib/sysusers.d/starling.conf - <<'USERS'
%(cat "%{packaging}/starling.sysusers")
USERS

%post
# The argument counts the installed versions, so it is 1 unless this is an upgrade.
if [ "$1" -eq 1 ]; then
    systemctl --quiet --no-reload enable starling.service || true
    /usr/lib/starling/activate install systemctl restart
else
    /usr/lib/starling/activate upgrade systemctl try-restart
fi

%preun
# An upgrade runs this script too, with the argument 1.
[ "$1" -eq 0 ] || exit 0
systemctl --quiet --no-reload disable starling.service starling-connect@.service || true
[ ! -d /run/systemd/system ] || systemctl stop starling.service starling-filter.socket 'starling-connect@*.service' || true

%postun
[ ! -d /run/systemd/system ] || systemctl daemon-reload || true

%files
%dir %attr(750, root, starling) /etc/starling
%config(noreplace) /etc/starling/node.toml
%config(noreplace) /etc/logrotate.d/starling
%config(noreplace) /etc/needrestart/conf.d/starling.conf
/usr/bin/*
/usr/lib/*.d/*
/usr/lib/starling
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/*
/usr/share/fish/vendor_completions.d/*
/usr/share/zsh/site-functions/*
%doc /usr/share/doc/starling
%doc /usr/share/man/man1/*
%license /usr/share/licenses/starling

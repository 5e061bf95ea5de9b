#!/bin/sh
# Installs Gitea's runner and Docker on Debian 12. Run it as root: as a group's userDataFile, or to build an image,
# as with Packer. The service registers and starts the runner.
#
# Not tried: the real downloads, the packages and the real runner. The script has run only against stand-ins.
set -eu
# Empty means the latest release, which may need a later Gitea than yours. Write the version that works for you here.
version=

# Turn unattended upgrades off. They would change packages under a job, and hold the lock of apt when a job needs it.
echo 'APT::Periodic::Enable "0";' >/etc/apt/apt.conf.d/99no-unattended-upgrades
export DEBIAN_FRONTEND=noninteractive
apt-get update
# A job on the host needs Node.js for actions such as checkout.
apt-get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends apparmor ca-certificates curl docker.io git jq nodejs

releases=https://dl.gitea.com/gitea-runner
work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
if [ -z "$version" ]; then
	curl -fsSL --retry 5 -o latest.json "$releases/version.json"
	version=$(jq -er .latest.version latest.json)
fi
file=gitea-runner-$version-linux-$(dpkg --print-architecture)
curl -fsSL --retry 5 -o "$file" "$releases/$version/$file"
# The checksum comes from the same server, so it finds a damaged file, but not a forged one.
curl -fsSL --retry 5 -o checksum "$releases/$version/$file.sha256"
echo "$(cut -c 1-64 checksum)  $file" | sha256sum --check
install "$file" /usr/local/bin/gitea-runner

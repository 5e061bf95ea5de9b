#!/bin/sh
# Installs GitHub's runner on Debian 12 or later. Run it as root: as a group's userDataFile, or to build an image, as with
# Packer. The service registers and starts the runner. Add the tools of your jobs below.
#
# Not tried: the real downloads, the packages and the real runner. The script has run only against stand-ins.
set -eu
# GitHub refuses old runners, so this takes the latest. For another, write tags/vVERSION. GitHub limits such
# requests by address, so build an image if many machines share one.
release=latest

# Turn unattended upgrades off. They would change packages under a job, and hold the lock of apt when a job needs it.
echo 'APT::Periodic::Enable "0";' >/etc/apt/apt.conf.d/99no-unattended-upgrades
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends ca-certificates curl git jq procps

work=$(mktemp -d)
trap 'rm -r "$work"' EXIT
cd "$work"
curl -fsSL --retry 5 -o release.json "https://api.github.com/repos/actions/runner/releases/$release"
tag=$(jq -er .tag_name release.json)
platform=linux-$(dpkg --print-architecture | sed s/amd64/x64/)
curl -fsSL --retry 5 -o runner.tar.gz "https://github.com/actions/runner/releases/download/$tag/actions-runner-$platform-${tag#v}.tar.gz"
# The checksum is in the notes of the same release, so it finds a damaged file, but not a forged one.
checksum=$(jq -er ".body | capture(\"BEGIN SHA $platform -->(?<hex>[0-9a-f]{64})\").hex" release.json)
echo "$checksum  runner.tar.gz" | sha256sum --check

id runner >/dev/null 2>&1 || useradd --create-home runner
mkdir -p /opt/actions-runner
tar -xzf runner.tar.gz -C /opt/actions-runner
/opt/actions-runner/bin/installdependencies.sh # the names of its libraries differ between releases of Debian
chown -R runner: /opt/actions-runner

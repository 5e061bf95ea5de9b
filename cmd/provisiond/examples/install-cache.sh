#!/bin/sh
# Installs the HTTP cache Varnish on Debian 12. Run it as root: as a group's userDataFile, or to build an image.
# It leaves unattended upgrades on, because a cache runs for months and has no job that they could disturb.
#
# Not tried: this script has never run.
set -eu
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends curl varnish
# The group's command starts it.
systemctl disable --now varnish

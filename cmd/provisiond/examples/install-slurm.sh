#!/bin/sh
# Installs a Slurm node on Debian 12. Run it as root: as a group's userDataFile, or to build an image, as with Packer.
# The machine gets slurm.conf and the munge key from the service. Add your users and shared file systems below.
#
# Debian 12 has Slurm 22.05, and apt checks the signatures of its packages. Your slurmctld must accept that version.
# This script is tested on Debian 12 in a container, but not at a cloud.
set -eu
# Turn unattended upgrades off. They would change packages under a job, and hold the lock of apt when a job needs it.
echo 'APT::Periodic::Enable "0";' >/etc/apt/apt.conf.d/99no-unattended-upgrades
export DEBIAN_FRONTEND=noninteractive
apt-get update
apt-get -o DPkg::Lock::Timeout=300 install -y --no-install-recommends curl munge procps slurm-client slurmd
# The service starts slurmd, once the machine has the name of its node.
systemctl disable --now slurmd

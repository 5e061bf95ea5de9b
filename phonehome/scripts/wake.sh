# shellcheck shell=sh disable=SC2154,SC2034
# This part takes the place of the loader when a stopped machine starts. It ends the script for the
# next boot. That script has the whole loop, so the first request of the boot is already a report.
#
# The loop of the boot before has put these first. Later releases must work with them, because a
# machine may be armed after an upgrade of the service.
#
#   PHONEHOME, PHONEHOME_URL, credential, interval, step, direct   as in that boot
#   ca                        not empty if the file ca has a certificate
#   woken_instance            cloud-init's ID of the machine
#   woken_agent, woken_boot   what to report as agent and boot
#   woken_failure             what to report as setup; earlier releases do not set it
#
# The service has added the agent's command and environment, post and detach of the loader, and
# the function run_loop.

# The script has the credential, and is good for one boot. Any other reboot stays a loss.
rm -f "$0" && sync "${0%/*}" || exit
# A machine whose image was made from the stopped one must not report in its name.
[ "$woken_instance" = "$(cat /var/lib/cloud/data/instance-id 2>/dev/null)" ] || exit 0

[ "$PHONEHOME" != "/var/lib/phonehome-${credential%.*}" ] || ln -sfn "$PHONEHOME" /run/phonehome
export PHONEHOME PHONEHOME_URL
cd "$PHONEHOME" || exit
# The agent's user has owned header, and may have left a link there. Root is about to chown it.
chmod 700 . && rm -rf ready ends header || exit
header="Authorization: Bearer $credential"
(umask 077 && echo "$header" >header)

echo "phonehome: $PHONEHOME_URL: boot $woken_boot" >&2
exec >>log 2>&1
detach run_loop

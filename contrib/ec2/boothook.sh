# cloud-init runs a boothook early in each boot. With systemd a shutdown can be planned only
# once logind runs, so a unit does that later.
unit=swactor-lifetime.service
set -- /bin/sh /run/swactor-lifetime /var/lib/cloud/instance/swactor-lifetime "$lifetime"
printf %s "$script" >"$2"
[ -d /run/systemd/system ] || { "$@" >/dev/null 2>&1 & exit; }
echo "[Unit]
After=dbus.service systemd-logind.service
Before=cloud-final.service
[Service]
Type=oneshot
ExecStart=$*" >/run/systemd/system/$unit
systemctl --no-block start $unit

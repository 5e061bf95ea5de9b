#!/bin/sh
PATH=/usr/local/bin:/usr/bin:/bin
exec 9<"$0" && flock 9 # one prolog at a time
sinfo --all --noheader --Node --nodes="$SLURM_NODELIST" --format='%o %N' | while read -r address name; do
	[ "$address" = "$name" ] || grep -qxF "$address $name # slurm" /etc/hosts && continue
	others=$(grep -v " $name # slurm\$" /etc/hosts)
	printf '%s\n' "$others" "$address $name # slurm" >/etc/hosts
done

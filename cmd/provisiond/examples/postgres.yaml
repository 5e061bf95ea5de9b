# A single PostgreSQL server, and an app that writes to it. As a quorum of one, the server keeps its machine through
# reboots, power cuts and changes of this file, until you give it up with "provisiond drain -force db-0".
#
# The machines are processes of this computer, which needs Linux, and PostgreSQL's programs in the PATH (Debian has them
# in /usr/lib/postgresql/*/bin). PostgreSQL does not run as root. It asks for no password here, so use this only on a
# computer of your own.
#
#   provisiond run
#   provisiond hosts db
#   pg_basebackup -h ADDRESS -U postgres -c fast -Ft -X fetch -D - >/var/tmp/db-backup.tar
version: 3
run: postgres
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  db:
    count: 1
    membership: quorum
    command:
      - sh
      - -ec
      - |
        data=$PHONEHOME/data backup=/var/tmp/db-backup.tar
        # The data gets its name only once it is whole, because the power may fail meanwhile.
        if [ ! -d "$data" ]; then
          rm -rf "$data.new"
          mkdir -m 700 "$data.new"
          if [ "$SWACTOR_FOUNDING" = 1 ]; then
            initdb --no-sync -U postgres --auth trust "$data.new"
            echo 'host all,replication all samenet trust' >>"$data.new/pg_hba.conf"
          else # a later machine restores the backup, and never creates an empty database
            until [ -s "$backup" ]; do sleep 5; done
            tar -xf "$backup" -C "$data.new"
          fi
          sync -f "$data.new"
          mv "$data.new" "$data"
          sync "$PHONEHOME"
        fi
        exec postgres -D "$data" -h "$SWACTOR_HOSTS_DB" -k ""
    healthCommand: [sh, -c, 'pg_isready -h "$SWACTOR_HOSTS_DB"']
  app:
    count: 1
    needs: [db]
    command:
      - sh
      - -c
      - |
        while :; do
          psql -h "$SWACTOR_HOSTS_DB" -U postgres -c "create table if not exists seen (at timestamptz); insert into seen values (now())"
          sleep 5
        done

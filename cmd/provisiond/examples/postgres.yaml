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
    files: postgres # in a quorum, $SWACTOR_FILES is apart from the working directory
    command: sh "$SWACTOR_FILES/start.sh"
    healthCommand: pg_isready -h "$SWACTOR_HOST"
  app:
    count: 1
    needs: [db]
    files: postgres-app
    command: ./write.sh

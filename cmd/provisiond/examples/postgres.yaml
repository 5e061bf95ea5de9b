# A single PostgreSQL server, and an app that writes to it. The server moves to a new machine without losing a write when
# you change its shape and reload, or when you drain it. The scripts in the directory postgres are for a count of 1 only:
# they keep no permanent standby, and there is no failover. So take backups, as the last command below does.
#
# The machines are processes of this computer, which needs Linux and PostgreSQL 14 or later. PostgreSQL does not run as
# root. "provisiond init" has written random passwords into postgres.password and app.password. The machines keep them
# only in memory, so after a reboot the database waits for provisiond. Connections are not encrypted, so use a private
# network on a cloud.
#
#   provisiond run
#   provisiond drain db-0
#   provisiond hosts db
#   (umask 077; PGPASSWORD=$(cat postgres.password) pg_basebackup -h ADDRESS -U postgres -c fast -Ft -X fetch -D - >backup.new && sync backup.new && mv backup.new backup.tar)
version: 3
run: postgres
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
groups:
  db:
    count: 1
    shape: {image: v1, instanceType: small} # local machines ignore both, but a change replaces them
    # env: {PHONEHOME_USER: postgres} # add this on a cloud, where the commands would otherwise run as root
    membership: quorum
    switchover: true
    files: postgres # in a quorum, $SWACTOR_FILES is apart from the working directory
    command: sh "$SWACTOR_FILES/start.sh"
    healthCommand: sh "$SWACTOR_FILES/check.sh"
    leaveCommand: sh "$SWACTOR_FILES/leave.sh"
    changeCommand: sh "$SWACTOR_FILES/change.sh"
    secretFiles: {PGPASSWORD: postgres.password, APP_PASSWORD: app.password}
  app:
    count: 1
    needs: [db]
    files: postgres-app
    command: ./write.sh
    secretFiles: {PGPASSWORD: app.password}

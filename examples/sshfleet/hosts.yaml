# An example inventory. "./playground.sh start 4" writes a working one.
# Paths of local files are relative to this file. While a host has a claim, keep
# its name, address, user and dir as they are.
knownHosts: /etc/ssh/ssh_known_hosts # for hosts without a hostKey

hosts:
  - name: rack1 # the address and port by default
    host: 192.0.2.11
    user: fleet # needs a shell, and no forced command
    key: /etc/sshfleet/id_ed25519 # without a passphrase, and readable only by its owner
    labels: {disk: fast, zone: cellar}

  - name: rack2
    host: rack2.example
    port: 2222
    user: fleet
    key: /etc/sshfleet/id_ed25519
    hostKey: ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIAXWtZyyQIHOfyN1pFcwHSE8j9GQAWa/oVHrSq6SnCRw
    # The directory of its claims, by default .swactor in the home directory. It needs
    # a file system with hard links, and no other host may share it. Controllers that
    # share the host must use the same user and dir.
    dir: /var/lib/swactor
    gone: false # true if the host no longer exists; another host then takes its slot
    labels: {disk: slow, zone: cellar}

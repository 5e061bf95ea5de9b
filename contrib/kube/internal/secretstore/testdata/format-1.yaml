items:
- data:
    log: H4sIAAAAAAAA/wAlANr/B2NoYW5nZWQBCmluIHRoZSBsb2cHZGVsZXRlZAAFZW1wdHkBAAMAD3n30SUAAAA=
    state: eyJmb3JtYXQiOjEsImZvdW5kZWQiOiI2ZjFjMmYwZS0zYjFkLTRjNTUtOWE1Ny0wZDZkMWMxYjdlMDEiLCJ1aWQiOiI2ZjFjMmYwZS0zYjFkLTRjNTUtOWE1Ny0wZDZkMWMxYjdlMDEiLCJsZWFzZSI6MzAwMDAwMDAwMDAsInNlcXVlbmNlIjo3LCJzZWdtZW50cyI6W1siZmxlZXRzLXN0b3JlLWEiLCJmbGVldHMtc3RvcmUtYiJdXX0=
  metadata:
    name: fleets-store
    namespace: ops
    uid: 6f1c2f0e-3b1d-4c55-9a57-0d6d1c1b7e01
- data:
    piece: H4sIAAAAAAAA/wAtANL/B2NoYW5nZWQBA29sZAdk
  immutable: true
  metadata:
    labels:
      provisioning.swactor.io/store: 6f1c2f0e-3b1d-4c55-9a57-0d6d1c1b7e01
    name: fleets-store-a
    namespace: ops
- data:
    piece: ZWxldGVkAQNvbGQEa2VwdAEMaW4gYSBzZWdtZW50AwBEor9rLQAAAA==
  immutable: true
  metadata:
    labels:
      provisioning.swactor.io/store: 6f1c2f0e-3b1d-4c55-9a57-0d6d1c1b7e01
    name: fleets-store-b
    namespace: ops
metadata: {}

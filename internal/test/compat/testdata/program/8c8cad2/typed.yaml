# Each kind of value that strictyaml reads.
groups:
  - &base
    groupId: a
    count: 2
    shape: {image: "v1 \u00e9", maxPricePerHour: .5, interruptible: True}
    boot:
      env: {N: four, ON: yes, NULL: off, 8080: web, UMASK: 022, MASK: 0x1F, DAY: 2026-01-01, QUOTED: '1', É: 日本}
      args:
        - |
          two
          lines
        - >-
          one
          line
        - 'it''s' # a comment
        - ""
  - groupId: b
    <<: [{count: 3, role: spare}, *base]
    role: worker
  - <<: *base
    groupId: c
numbers: [0, -1, +2, 1.10, 1e3, 1_000, 010, 0o17, 12345678901234567890, .inf]
others: [true, FALSE, null, ~, no, [], {}]
empty:

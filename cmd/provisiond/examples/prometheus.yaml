# Up to 20 workers on Hetzner Cloud, scaled by a Prometheus query: one worker for every 10 waiting jobs.
# The survey is tested with Prometheus 2.42. The metric and the worker are placeholders for yours, and the
# worker must finish its job at SIGTERM. docs/queues.md explains the rest.
#
# Save:   an API token of Hetzner that may write as hcloud-token.
# Ports:  the machines must reach port 8443 of this host, and your queue. Nothing connects to them.
version: 3
run: render
home: {url: "https://fleet.example.com:8443"}
providers:
  hz:
    hetzner: {tokenFile: hcloud-token, sshKey: ops}
systems:
  metrics:
    command:
      survey: [./prometheus.sh, "http://127.0.0.1:9090", 'sum(jobs_waiting{queue="render"}) / 10']
groups:
  render:
    shape: {image: "123456", instanceType: cpx32, region: nbg1}
    command: [render-worker]
    jobs:
      max: 20
      probe: pgrep -x ffmpeg # it succeeds while the machine runs a job

# A Dask scheduler, and up to 4 workers that follow its tasks. The machines are processes of this computer, which needs
# Linux and Dask. Dask runs the code of anyone who can connect, so on a cloud keep it in a private network.
# Tested with Dask 2022.12, from zero and back, and through a drain, a new scheduler and a teardown, each during a task.
#
#   provisiond run
#   provisiond hosts scheduler    # then connect with Client("ADDRESS:8786")
#
# The scheduler keeps its tasks in memory. After a restart or on a new machine it has none, so clients submit them again.
version: 3
run: dask
home: {url: "https://127.0.0.1:8443"}
providers:
  here: {local: {}}
systems:
  dask:
    command:
      survey: [sh, -c, 'exec curl -fsS "http://$SWACTOR_HOSTS_SCHEDULER:8787/survey"']
      # A Dask worker drops its tasks at SIGTERM, so it needs a drain.
      drain: [sh, -c, 'status=$(curl -fsS -X POST "http://$SWACTOR_HOSTS_SCHEDULER:8787/drain/$AGENT_NAME") && exit "$status"']
groups:
  scheduler:
    count: 1
    command:
      - sh
      - -c
      - exec dask scheduler --host "$SWACTOR_HOST" --port 8786 --dashboard-address "$SWACTOR_HOST:8787" --preload "$0"
      - | # The scheduler loads this text, which adds the two routes above.
        from tornado.web import RequestHandler

        def dask_setup(scheduler):
            class Survey(RequestHandler):
                def get(self):
                    workers = scheduler.workers.values()
                    # A worker is also given tasks for later, which a new worker would take over.
                    ahead = sum(max(0, len(w.processing) - w.nthreads) for w in workers)
                    self.write({
                        "waiting": len(scheduler.unrunnable) + len(scheduler.queued) + ahead,
                        "agents": {w.name: "busy" if w.processing or w.has_what else "idle" for w in workers},
                    })

            class Drain(RequestHandler):
                async def post(self, name):
                    worker = scheduler.workers.get(scheduler.aliases.get(name))
                    if worker:
                        scheduler.handle_worker_status_change("closing_gracefully", worker, "drain")  # no new tasks
                        if worker.processing:
                            return self.write("115")
                        # This copies its results to the other workers. Without any, Dask computes them again.
                        await scheduler.retire_workers([worker.address], remove=False)
                    self.write("0")

            scheduler.http_application.add_handlers(".*", [("/survey", Survey), ("/drain/(.+)", Drain)])
    healthCommand: [sh, -c, 'curl -fsS "http://$SWACTOR_HOST:8787/health"']
  worker:
    needs: [scheduler]
    # It exits when its scheduler is gone, and starts again once there is one.
    command:
      - sh
      - -c
      - exec dask worker "$SWACTOR_HOSTS_SCHEDULER:8786" --name "$AGENT_NAME" --nthreads 1 --local-directory . --no-nanny --no-dashboard
    jobs: {max: 4, perMachine: 1, idleTime: 10m} # perMachine is the number of threads

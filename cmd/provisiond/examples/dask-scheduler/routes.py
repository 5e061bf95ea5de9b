"""Adds the routes /survey and /drain/NAME to a Dask scheduler, for the commands of provisiond."""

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

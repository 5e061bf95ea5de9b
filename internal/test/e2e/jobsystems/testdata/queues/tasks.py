"""The application of Celery. As a program, it queues a job for each of its arguments."""

import os
from datetime import datetime, timedelta, timezone

from celery import Celery

import job

app = Celery("tasks")
work = app.task(job.work)
work_with_retry = app.task(job.work, name="work_with_retry", acks_late=True)

if __name__ == "__main__":
    order = job.parse_order()
    zone = timezone(timedelta(hours=order.zone))
    eta = datetime.now(zone) + timedelta(seconds=order.delay) if order.delay else None
    task = work_with_retry if order.retry else work
    for name in order.names:
        task.apply_async((os.environ["DIR"], name), priority=order.priority, eta=eta, queue=order.queue)

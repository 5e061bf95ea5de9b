"""Queues a job in RQ for each argument."""

import os
import sys

from redis import Redis
from rq import Queue

queue = Queue(connection=Redis("127.0.0.1"))
for name in sys.argv[1:]:
    queue.enqueue("job.work", os.environ["DIR"], name, job_id=name, job_timeout=-1)

"""Shows the probe of a machine whether its Celery worker has a task.

Each running task holds a shared lock on the file "working", in the directory in which the worker was started.
The lock ends with its process, so a task that has crashed leaves none behind.
"""

import fcntl
import os

from celery.signals import task_postrun, task_prerun

path = os.path.abspath("working")
files = {}  # by task


@task_prerun.connect
def lock(task_id, **_):
    files[task_id] = open(path, "a")
    fcntl.flock(files[task_id], fcntl.LOCK_SH)


@task_postrun.connect
def unlock(task_id, **_):
    with files.pop(task_id) as file:
        fcntl.flock(file, fcntl.LOCK_UN)  # a process that the task has forked may still have the file open

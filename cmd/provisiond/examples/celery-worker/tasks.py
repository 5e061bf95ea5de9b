"""A stand-in for your application."""

import time

from celery import Celery

app = Celery("tasks")


@app.task
def nap():
    time.sleep(60)

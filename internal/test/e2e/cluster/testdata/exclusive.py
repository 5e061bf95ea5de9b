"""Runs train.py while it holds a lock that stands for the GPU of its machine."""

import fcntl
import os
import signal
import traceback

import train

assert os.getsid(0) == os.getpid(), "torchrun has not given its worker a session of its own"

with open("gpu", "w") as gpu:
    try:
        fcntl.flock(gpu, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        (train.SHARED / f"busy-{os.environ['MACHINE']}").touch()
        raise
    (train.SHARED / f"launcher-{os.environ['MACHINE']}").write_text(str(os.getppid()))
    try:
        train.main()
    except RuntimeError:
        # NCCL hangs when a peer is gone. With gloo, a forgotten worker would exit and free its GPU by itself.
        traceback.print_exc()
        signal.pause()

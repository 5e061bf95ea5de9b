"""Trains a tiny model on all ranks, and prints a digest of its weights. task_linux_test.go describes the files in $DIR."""

import hashlib
import os
import time
from pathlib import Path

import torch
import torch.distributed as dist

STEPS = 70
CHECKPOINT_INTERVAL = 10
SHARED = Path(os.environ["DIR"])
CHECKPOINT = SHARED / "checkpoint"


def allowed_steps() -> int:
    """Returns the limit that rank 0 reads. It needs all ranks, so a job that is held notices a fault as one that trains does."""
    if (SHARED / f"broken-{os.environ['MACHINE']}").exists():
        raise RuntimeError("this machine has a bad device")
    limit = torch.tensor(int((SHARED / "allowed").read_text()) if dist.get_rank() == 0 else 0)
    dist.all_reduce(limit)
    return int(limit)


def hold(first: int, done: int) -> None:
    if done < allowed_steps():
        return
    if dist.get_rank() == 0:
        with (SHARED / "holds").open("a") as holds:
            holds.write(f"{first} {done}\n")
    while done >= allowed_steps():
        time.sleep(0.5)


def train(model: torch.nn.Module, step: int) -> None:
    """Gives each step and rank its own batch, so the weights differ if any is left out or applied twice."""
    generator = torch.Generator().manual_seed(step * dist.get_world_size() + dist.get_rank())
    inputs = torch.randn(16, 4, generator=generator)
    model.zero_grad()
    (model(inputs) - inputs.sin().sum(1, keepdim=True)).square().mean().backward()
    with torch.no_grad():
        for weights in model.parameters():
            dist.all_reduce(weights.grad)
            weights -= 0.01 * weights.grad


def main() -> None:
    torch.manual_seed(0)
    model = torch.nn.Sequential(torch.nn.Linear(4, 8), torch.nn.Tanh(), torch.nn.Linear(8, 1))
    dist.init_process_group("gloo")
    first = 0
    if CHECKPOINT.exists():
        first, state = torch.load(CHECKPOINT)
        model.load_state_dict(state)
    for step in range(first, STEPS):
        hold(first, step)
        train(model, step)
        if dist.get_rank() == 0 and (step + 1) % CHECKPOINT_INTERVAL == 0:
            torch.save((step + 1, model.state_dict()), CHECKPOINT.with_suffix(".new"))
            CHECKPOINT.with_suffix(".new").replace(CHECKPOINT)
    if dist.get_rank() == 0:
        values = [weights.tolist() for weights in model.parameters()]
        print("result:", hashlib.sha256(repr(values).encode()).hexdigest())
    dist.barrier()
    dist.destroy_process_group()


if __name__ == "__main__":
    main()

"""A Celery task that charges an order and ships it, even if its worker is killed between the two."""

import os
from pathlib import Path
from signal import SIGKILL
from typing import Any

from celery import Celery  # type: ignore[import-untyped, unused-ignore]

import onced

# Files stand for your broker, your payment provider, and your warehouse.
QUEUE, CHARGES, PARCELS = (Path(os.environ["SHOP"], name) for name in ("queue", "charges", "parcels"))
for directory in QUEUE, CHARGES, PARCELS:
    directory.mkdir(parents=True, exist_ok=True)

app = Celery(broker="filesystem://", worker_enable_remote_control=False, worker_lost_wait=0.5,
             broker_transport_options=dict.fromkeys(["data_folder_in", "data_folder_out", "control_folder"], str(QUEUE)))


def charge(order: dict[str, Any], key: str, signal: onced.Signal) -> str:
    if signal.is_set():  # With a real provider, also pass signal.remaining() as the request's timeout.
        raise TimeoutError("the step has exceeded its timeout")
    with open(CHARGES / key, "a") as ledger:
        print("charged", order["id"], file=ledger)
    if order.get("crash"):
        os.kill(os.getpid(), SIGKILL)
    return key


def find_charge(question: onced.Question) -> object:
    return question.key if (CHARGES / question.key).exists() else onced.NOT_FOUND


def run_checkout(operation: onced.Operation, order: dict[str, Any]) -> None:
    operation.step("charge", lambda step: charge(order, step.key, step.signal), lookup=find_charge)
    operation.step("ship", lambda step: (PARCELS / step.key).write_text(f"shipped {order['id']}\n"), on_lapse="retry")


# With wait=0, a redelivery does not occupy a worker until the lease ends.
checkout = onced.Client().operation("jobs/checkout", run_checkout, timeout="30s", wait=0)


@app.task(bind=True, acks_late=True, reject_on_worker_lost=True, max_retries=None)  # type: ignore[untyped-decorator, unused-ignore]
def place_order(task: Any, account: str, order: dict[str, Any]) -> str:
    try:
        checkout(order["id"], order, account=account)
    except onced.OncedError as error:
        if error.code == "operation_pending":  # The call is stored, so the message can be acknowledged.
            return "pending"
        if error.code == "key_expired":  # The operation has completed, and its result has expired.
            return "done"
        if error.retry == "same_key":  # It may not be, for example because the cluster is down.
            raise task.retry(exc=error, countdown=5) from error
        raise
    return "done"

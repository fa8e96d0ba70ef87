"""The applications for Python; see README.md."""

import os
import socket
import threading
import uuid
import warnings
from collections.abc import Callable

import redis
from redis.backoff import ExponentialBackoff, NoBackoff
from redis.exceptions import TryAgainError
from redis.retry import Retry

Charge = Callable[[], str]
Pay = Callable[[str, Charge], str]

SETTING = os.environ["SETTING"]
RELEASE = 'if redis.call("get", KEYS[1]) == ARGV[1] then return redis.call("del", KEYS[1]) else return 0 end'
lookup = socket.getaddrinfo


def resolve(host: str, *args, **kwargs) -> list:
    """Resolves the name redis.test like a DNS server."""
    hosts = os.environ["REDIS_ADDRESSES"].split(",") if host == "redis.test" else [host]
    return [address for host in hosts for address in lookup(host, *args, **kwargs)]


def connect(resend: bool) -> redis.Redis:
    if resend:
        options = dict(retry=Retry(ExponentialBackoff(), 10), retry_on_error=[TryAgainError])
    else:
        options = dict(retry=Retry(NoBackoff(), 0))
    return redis.Redis.from_url(os.environ["REDIS_URL"], socket_timeout=5, decode_responses=True, **options)


def middleware() -> Pay:
    store = connect(SETTING != "once")

    def pay(order: str, charge: Charge) -> str:
        marker = f"busy {uuid.uuid4()}"
        if SETTING == "unique":
            stored = store.set(order, marker, ex=86400, nx=True, get=True)
            if stored not in (None, marker):
                return stored.split()[0]
        elif not store.set(order, "busy", ex=86400, nx=True):
            return store.get(order) or "busy"
        result = charge()
        if result != "declined":
            store.set(order, result, ex=86400)
        elif SETTING == "unique":
            store.eval(RELEASE, 1, order, marker)
        else:
            store.delete(order)
        return result

    return pay


class Declined(Exception):
    pass


def powertools() -> Pay:
    from aws_lambda_powertools.utilities.idempotency import idempotent_function
    from aws_lambda_powertools.utilities.idempotency.exceptions import IdempotencyAlreadyInProgressError
    from aws_lambda_powertools.utilities.idempotency.persistence.cache import CachePersistenceLayer

    warnings.filterwarnings("ignore", "Couldn't determine the remaining time")

    @idempotent_function(data_keyword_argument="order", persistence_store=CachePersistenceLayer(client=connect(False)))
    def run(order: str, charge: Charge) -> str:
        result = charge()
        if result == "declined":
            raise Declined
        return result

    def pay(order: str, charge: Charge) -> str:
        try:
            return run(order=order, charge=charge)
        except Declined:
            return "declined"
        except IdempotencyAlreadyInProgressError:
            return "busy"

    return pay


def serve(pay: Pay) -> None:
    test = socket.create_connection(("127.0.0.1", int(os.environ["TEST_PORT"])))
    lines = (line.strip() for line in test.makefile())

    def charge() -> str:
        test.sendall(b"charge\n")
        return next(lines)

    for order in lines:
        try:
            result = pay(order, charge)
        except Exception as error:
            result = f"error {error!r}"
        test.sendall(f"{result}\n".encode())


socket.getaddrinfo = resolve
application = {"redis-py": middleware, "powertools-python": powertools}[os.environ["LIBRARY"]]()
customers = [threading.Thread(target=serve, args=[application]) for _ in range(int(os.environ["CUSTOMERS"]))]
for customer in customers:
    customer.start()
for customer in customers:
    customer.join()

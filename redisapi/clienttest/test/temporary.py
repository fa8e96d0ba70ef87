"""Uses the server at the URL in the first argument, which replies with TRYAGAIN."""

import sys

import redis
from redis.backoff import NoBackoff
from redis.exceptions import TryAgainError
from redis.retry import Retry

client = redis.Redis.from_url(sys.argv[1], retry=Retry(NoBackoff(), 10), retry_on_error=[TryAgainError])

assert client.set("key", "running", nx=True, ex=60) is True
assert client.set("key", "done", ex=60) is True

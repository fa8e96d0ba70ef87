"""The benchmark's application in Flask."""

import hashlib
import json

from common import PROTECTION, REDIS_URL, RETENTION_SECONDS, Shop
from flask import Flask, request
from flask.typing import ResponseReturnValue
from redis import Redis

import onced

shop = Shop("flask", "gunicorn", "redis")
redis = Redis.from_url(REDIS_URL)


def charge() -> ResponseReturnValue:
    return shop.charge(request.get_json()["amount"]), 201


def charge_with_redis() -> ResponseReturnValue:
    key = f"{request.headers['X-Account']}:{request.headers['Idempotency-Key']}"
    fingerprint = hashlib.sha256(request.get_data()).hexdigest()
    if not redis.set(key, fingerprint, nx=True, ex=RETENTION_SECONDS):
        return {}, 409
    body = shop.charge(request.get_json()["amount"])
    redis.set(key, json.dumps({"fingerprint": fingerprint, "body": body}), ex=RETENTION_SECONDS)
    return body, 201


app = Flask(__name__)
app.post("/charge")(charge_with_redis if PROTECTION == "redis" else charge)
app.get("/status")(shop.status)
if PROTECTION == "onced":
    app.wsgi_app = onced.WSGIMiddleware(  # type: ignore[method-assign]
        app.wsgi_app, protect=["POST /charge"], wait="30s", account=lambda request: request.header("X-Account"))

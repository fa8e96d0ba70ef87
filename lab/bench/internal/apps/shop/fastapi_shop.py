"""The benchmark's application in FastAPI."""

import hashlib
import json

from common import PROTECTION, REDIS_URL, RETENTION_SECONDS, Shop
from fastapi import FastAPI, Request
from fastapi.responses import JSONResponse
from redis.asyncio import Redis

import onced

shop = Shop("fastapi", "uvicorn", "redis")
redis = Redis.from_url(REDIS_URL)


async def charge(request: Request) -> JSONResponse:
    order = await request.json()
    return JSONResponse(shop.charge(order["amount"]), 201)


async def charge_with_redis(request: Request) -> JSONResponse:
    key = f"{request.headers['X-Account']}:{request.headers['Idempotency-Key']}"
    fingerprint = hashlib.sha256(await request.body()).hexdigest()
    if not await redis.set(key, fingerprint, nx=True, ex=RETENTION_SECONDS):
        return JSONResponse({}, 409)
    order = await request.json()
    body = shop.charge(order["amount"])
    await redis.set(key, json.dumps({"fingerprint": fingerprint, "body": body}), ex=RETENTION_SECONDS)
    return JSONResponse(body, 201)


app = FastAPI()
app.post("/charge")(charge_with_redis if PROTECTION == "redis" else charge)
if PROTECTION == "onced":
    # mypy reads the source of the client here, which lacks the types of its stub.
    app.add_middleware(onced.ASGIMiddleware,  # type: ignore[arg-type, unused-ignore]
                       protect=["POST /charge"], wait="30s", account=lambda request: request.header("X-Account"))


@app.get("/status")
async def status() -> JSONResponse:
    return JSONResponse(shop.status())

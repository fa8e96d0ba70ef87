"""A checkout with three steps. If it is interrupted, a retry resumes it at the right step."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import httpx2
from fastapi import FastAPI
from fastapi.responses import JSONResponse
from psycopg_pool import AsyncConnectionPool
from pydantic import BaseModel

import onced

CUSTOMERS = {"Bearer alice-token": "alice"}  # plays your authentication

# This limit keeps an insert from taking effect after TIMEOUT, when its lookup may have found nothing.
db = AsyncConnectionPool(os.environ["DATABASE_URL"], open=False,
                         kwargs={"autocommit": True, "options": "-c statement_timeout=1s"})
provider = httpx2.AsyncClient(base_url=os.environ.get("PROVIDER", "http://127.0.0.1:4000"), timeout=None)


@asynccontextmanager
async def lifespan(_: FastAPI) -> AsyncIterator[None]:
    async with db, provider:
        await db.wait()
        yield


async def payment_status(order: str) -> str:
    response = await provider.get("/charges", params={"order": order})
    return "paid" if any(charge["paid"] for charge in response.raise_for_status().json()) else "unpaid"


app = FastAPI(lifespan=lifespan)
app.add_middleware(
    onced.ASGIMiddleware,  # type: ignore[arg-type]
    protect=["POST /checkout"],
    account=lambda request: CUSTOMERS.get(request.header("Authorization")),
    scope="checkout",
    steps=True,
    pays=onced.Pays(order=lambda request: request.json()["id"], lookup=payment_status, proof=True),
    lease=int(os.environ.get("LEASE", 10)),  # how long a crash goes unnoticed
    timeout=int(os.environ.get("TIMEOUT", 30)),  # by then, a step has taken effect, or it never will
)


class Order(BaseModel):
    id: str
    item: str
    card: str
    amount: int


@app.post("/checkout")
async def checkout(order: Order) -> JSONResponse:
    operation = onced.current_operation()
    assert operation is not None  # The middleware protects this route.

    hold = await operation.astep("stock", lambda step: hold_stock(order, step.key), lookup=find_hold)

    # A declined card is a result, not an error. It is stored, so every retry takes the same branch.
    charge = await operation.astep("charge", lambda step: charge_card(order, step.key), lookup=find_charge)
    if not charge["paid"]:
        return JSONResponse({"hold": hold, "charge": charge["id"]}, 402)

    # A second receipt does no harm, so this step needs no lookup.
    await operation.astep("receipt", lambda step: send_receipt(order, charge["id"], step.key), on_lapse="retry")
    return JSONResponse({"hold": hold, "charge": charge["id"]}, 201)


async def hold_stock(order: Order, key: str) -> object:
    rows = await query("INSERT INTO holds (key, order_id, item) VALUES (%s, %s, %s) RETURNING id", key, order.id, order.item)
    return rows[0][0]


async def find_hold(question: onced.Question) -> object:
    rows = await query("SELECT id FROM holds WHERE key = %s", question.key)
    return rows[0][0] if rows else onced.NOT_FOUND


async def charge_card(order: Order, key: str) -> object:
    response = await provider.post("/charges", json={"key": key, "order": order.id, "card": order.card, "amount": order.amount})
    return response.raise_for_status().json()


async def find_charge(question: onced.Question) -> object:
    response = await provider.get("/charges", params={"key": question.key})
    charges = response.raise_for_status().json()
    return charges[0] if charges else onced.NOT_FOUND


async def send_receipt(order: Order, charge: str, key: str) -> None:
    response = await provider.post("/receipts", json={"key": key, "order": order.id, "charge": charge})
    response.raise_for_status()


async def query(statement: str, *values: str) -> list[tuple[Any, ...]]:
    async with db.connection() as connection:
        cursor = await connection.execute(statement, values)
        return await cursor.fetchall()

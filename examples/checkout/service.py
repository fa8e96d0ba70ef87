"""A checkout with four steps. If it is interrupted, any instance of the service finishes it."""

import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import Any

import httpx2
from fastapi import FastAPI, Request, Response
from fastapi.responses import JSONResponse
from psycopg_pool import AsyncConnectionPool
from pydantic import BaseModel

import onced

CUSTOMERS = {"Bearer alice-token": "alice"}  # plays your authentication

# This limit keeps an insert from taking effect after TIMEOUT, when its lookup may have found nothing.
db = AsyncConnectionPool(os.environ["DATABASE_URL"], open=False,
                         kwargs={"autocommit": True, "options": "-c statement_timeout=1s"})
provider = httpx2.AsyncClient(base_url=os.environ.get("PROVIDER", "http://127.0.0.1:4000"), timeout=None)


class Order(BaseModel):
    id: str
    item: str
    card: str
    amount: int


async def run_checkout(operation: onced.Operation, fields: dict[str, Any]) -> dict[str, Any]:
    order = Order(**fields)
    hold = await operation.astep("stock", lambda step: hold_stock(order, step.key), lookup=find_hold)

    async def undo() -> None:
        await operation.astep("free", lambda _: free_stock(hold), on_lapse="retry")

    # A declined card is a result, not an error. It is stored, so every attempt takes the same branch.
    try:
        charge = await operation.astep("charge", lambda step: charge_card(order, step), pays=True, lookup=find_charge)
    except onced.OncedError as error:
        if error.code == "payment_canceled":
            await undo()
        raise

    if charge["paid"]:
        await operation.astep("order", lambda step: create_order(order, charge["id"], step.key), lookup=find_order)
        # A second receipt does no harm, so this step needs no lookup.
        await operation.astep("receipt", lambda step: send_receipt(order, charge["id"], step), on_lapse="retry")
    else:
        await undo()
    return {"hold": hold, "charge": charge["id"], "paid": charge["paid"]}


@asynccontextmanager
async def lifespan(app: FastAPI) -> AsyncIterator[None]:
    async with db, provider:
        await db.wait()
        app.state.checkout = onced.AsyncClient().operation(
            "shop/checkout",
            run_checkout,
            scope="checkout",
            pays=onced.Pays(order=lambda fields: fields["id"], lookup=payment_status, proof=True),
            declined=lambda result: not result["paid"],
            lease=int(os.environ.get("LEASE", 10)),  # how long a crash goes unnoticed
            timeout=int(os.environ.get("TIMEOUT", 30)),  # by then, a step has taken effect, or it never will
        )
        yield
        await app.state.checkout.close()  # waits for running calls and resumes, which need db and provider


app = FastAPI(lifespan=lifespan)


@app.post("/checkout")
async def checkout(order: Order, request: Request) -> Response:
    account = CUSTOMERS.get(request.headers.get("Authorization", ""))
    try:
        result = await app.state.checkout(request.headers.get("Idempotency-Key"), order.model_dump(), account=account)
    except onced.OncedError as error:
        return Response(*onced.error_response(error))
    headers = {"Idempotency-Replayed": "false"}  # Without this header, send_once takes the route for unprotected.
    return JSONResponse({"hold": result["hold"], "charge": result["charge"]}, 201 if result["paid"] else 402, headers)


async def hold_stock(order: Order, key: str) -> object:
    rows = await query("INSERT INTO holds (key, order_id, item) VALUES (%s, %s, %s) RETURNING id", key, order.id, order.item)
    return rows[0][0]


async def free_stock(hold: int) -> None:
    await query("DELETE FROM holds WHERE id = %s RETURNING id", hold)


async def find_hold(question: onced.Question) -> object:
    rows = await query("SELECT id FROM holds WHERE key = %s", question.key)
    return rows[0][0] if rows else onced.NOT_FOUND


async def create_order(order: Order, charge: str, key: str) -> object:
    rows = await query("INSERT INTO orders (key, order_id, charge) VALUES (%s, %s, %s) RETURNING id", key, order.id, charge)
    return rows[0][0]


async def find_order(question: onced.Question) -> object:
    rows = await query("SELECT id FROM orders WHERE key = %s", question.key)
    return rows[0][0] if rows else onced.NOT_FOUND


async def charge_card(order: Order, step: onced.Step) -> object:
    return await post("/charges", step.signal, key=step.key, order=order.id, card=order.card, amount=order.amount)


async def find_charge(question: onced.Question) -> object:
    response = await provider.get("/charges", params={"key": question.key}, timeout=question.signal.remaining())
    charges = response.raise_for_status().json()
    return charges[0] if charges else onced.NOT_FOUND


async def payment_status(order: str) -> str:
    response = await provider.get("/charges", params={"order": order})
    return "paid" if any(charge["paid"] for charge in response.raise_for_status().json()) else "unpaid"


async def send_receipt(order: Order, charge: str, step: onced.Step) -> None:
    await post("/receipts", step.signal, key=step.key, order=order.id, charge=charge)


async def post(path: str, signal: onced.Signal, **body: object) -> object:
    if signal.is_set():  # The process may have been frozen, and another one may have run the step since.
        raise TimeoutError("the step has exceeded its timeout")
    response = await provider.post(path, json=body, timeout=signal.remaining())
    return response.raise_for_status().json()


async def query(statement: str, *values: object) -> list[tuple[Any, ...]]:
    async with db.connection() as connection:
        cursor = await connection.execute(statement, values)
        return await cursor.fetchall()

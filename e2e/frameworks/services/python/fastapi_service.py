"""The test service for FastAPI, on uvicorn."""

from typing import Annotated, Any

import common
import uvicorn
from common import onced
from fastapi import BackgroundTasks, Depends, FastAPI, Form, Header, HTTPException, Request, Response, UploadFile
from fastapi.middleware.gzip import GZipMiddleware
from fastapi.responses import JSONResponse, StreamingResponse
from pydantic import BaseModel


class Order(BaseModel):
    amount: int


def account(request: Any) -> str | None:
    return common.account_of(request.header("Authorization"))


async def async_account(request: Any) -> str | None:
    return account(request)


async def authenticate(authorization: Annotated[str | None, Header()] = None) -> None:
    if common.account_of(authorization) is None:
        raise HTTPException(401, headers={"WWW-Authenticate": "Bearer"})


async def pass_on_status(_request: Request, error: Exception) -> Response:
    return JSONResponse({"message": str(error)}, common.stripe_status(error) or 500)


def charge(request: Request, tasks: BackgroundTasks, size: int | None = None) -> Response:
    key, then = common.key_of(request.headers), request.query_params.get("then", "")
    charge_id = common.call_provider("charge", key)
    if then.startswith("stripe-"):
        # This replaces app.add_exception_handler, which would have to import Stripe's library at startup.
        handlers, _ = request.scope["starlette.exception_handlers"]
        handlers[common.stripe().StripeError] = pass_on_status
    common.raise_if_asked(then, HTTPException)
    if then == "empty":
        return Response(status_code=204)
    if then in common.STREAMS:
        return StreamingResponse(common.stream(then, charge_id, key), 201, media_type=common.STREAMS[then])
    if then == "return-429":
        return JSONResponse({"message": "too many requests"}, 429)
    if then == "decline":
        return JSONResponse({"message": "declined"}, 402, {"Onced-Outcome": "not-executed"})
    if then == "background":
        tasks.add_task(common.failing_task, key)
    response = JSONResponse(common.receipt(charge_id, size), 201, {"X-Charge": charge_id})
    response.set_cookie("last_charge", charge_id)
    return response


def create_app(*protect: str) -> FastAPI:
    app = FastAPI(dependencies=[Depends(authenticate)])
    app.add_middleware(GZipMiddleware)
    app.add_middleware(onced.ASGIMiddleware, protect=protect, **common.OPTIONS,
                       account=account if common.OLD_CLIENT else async_account)
    app.post("/json")(charge_order)
    return app


def charge_order(order: Order, request: Request, tasks: BackgroundTasks) -> Response:
    return charge(request, tasks)


def upload(amount: Annotated[int, Form()], receipt: UploadFile, request: Request, tasks: BackgroundTasks) -> Response:
    return charge(request, tasks, len(receipt.file.read()))


async def async_id(request: Any) -> Any:
    return common.id_of(request)


async def read_note(request: Request) -> Any:
    return (await request.form() or await request.json()).get("note", "")


def charge_by_id(note: Annotated[str, Depends(read_note)], request: Request, tasks: BackgroundTasks) -> Response:
    return charge(request, tasks, len(note))


app = create_app("POST /json", "POST /upload")
app.post("/id/{kind}")(charge_by_id)
for options in common.by_id(async_id):
    app.add_middleware(onced.ASGIMiddleware, **options)
app.add_middleware(onced.ASGIMiddleware, protect=["POST /late"], account=common.SHARED, **common.OPTIONS)
app.post("/upload")(upload)
app.post("/late")(charge_order)
app.add_route("/ready", lambda _: Response("ready"))
app.mount("/charges", create_app("POST /json"))
app.mount("/refunds", create_app("POST /json"))

if __name__ == "__main__":
    uvicorn.run(app, host="127.0.0.1", port=common.PORT, log_level="warning")

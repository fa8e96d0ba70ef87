"""The shop for FastAPI in the tests of pays."""

import pays
import uvicorn
from common import PORT, onced
from fastapi import FastAPI, HTTPException, Request
from fastapi.responses import JSONResponse

app = FastAPI()
for options in pays.routes():
    app.add_middleware(onced.ASGIMiddleware, account=lambda request: request.header("X-Account"), **options)
app.add_exception_handler(pays.SaveError, lambda _, error: JSONResponse({}, error.args[0]))
app.get("/ready")(lambda: None)
app.get("/status/{order}")(lambda order: {"status": pays.lookup(order)})


@app.post("/job/{shop}/{order}")
def job(request: Request, order: str) -> JSONResponse:
    return JSONResponse(*pays.job(request.query_params, order))


@app.post("/{route}/{shop}/{order}")
def pay(request: Request) -> JSONResponse:
    return JSONResponse(*pays.pay(request.query_params, HTTPException))


if __name__ == "__main__":
    uvicorn.run(app, host="127.0.0.1", port=PORT, log_level="warning")

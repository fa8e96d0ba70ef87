"""The test service for Flask, on gunicorn."""

from typing import Any

import common
import flask
from common import onced
from flask_compress import Compress
from flask_jwt_extended import JWTManager, jwt_required
from werkzeug.exceptions import HTTPException, default_exceptions
from werkzeug.middleware.dispatcher import DispatcherMiddleware


class PaymentRequired(HTTPException):
    code = 402


def account(request: Any) -> str | None:
    return common.account_of(request.header("Authorization"))


def pass_on_status(error: Exception) -> Any:
    if isinstance(error, HTTPException):
        return error
    return {"message": str(error)}, common.stripe_status(error) or 500


def charge(size: int | None = None) -> Any:
    key, then = common.key_of(flask.request.headers), flask.request.args.get("then", "")
    charge_id = common.call_provider("charge", key)
    common.raise_if_asked(then, lambda status: default_exceptions.get(status, PaymentRequired)())
    if then == "empty":
        return "", 204
    if then in common.STREAMS:
        return flask.Response(common.stream(then, charge_id, key), 201, mimetype=common.STREAMS[then])
    if then == "return-429":
        return {"message": "too many requests"}, 429
    if then == "decline":
        return {"message": "declined"}, 402, {"Onced-Outcome": "not-executed"}
    response = flask.make_response(common.receipt(charge_id, size), 201, {"X-Charge": charge_id})
    response.set_cookie("last_charge", charge_id)
    if then == "background":
        response.call_on_close(lambda: common.failing_task(key))
    return response


@jwt_required()
def charge_order() -> Any:
    if not isinstance(flask.request.get_json().get("amount"), int):
        flask.abort(400)
    return charge()


@jwt_required()
def upload() -> Any:
    if flask.request.form.get("amount", type=int) is None:
        flask.abort(400)
    return charge(len(flask.request.files["receipt"].read()))


def charge_by_id(kind: str) -> Any:
    return charge(len((flask.request.form or flask.request.get_json()).get("note", "")))


def create_app(*protect: str) -> Any:
    app: Any = flask.Flask(__name__)
    app.config["JWT_SECRET_KEY"] = common.JWT_SECRET
    JWTManager(app)
    Compress(app)
    app.register_error_handler(Exception, pass_on_status)
    app.post("/json")(charge_order)
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, protect=protect, account=account, **common.OPTIONS)
    return app


app = create_app("POST /json", "POST /upload")
app.post("/upload")(upload)
app.post("/late")(charge_order)
app.post("/id/<kind>")(charge_by_id)
for options in common.by_id(common.id_of):
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, **options)
app.get("/ready")(lambda: "ready")
app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, protect=["POST /late"], account=common.SHARED, **common.OPTIONS)
app.wsgi_app = DispatcherMiddleware(app.wsgi_app, {"/charges": create_app("POST /json"),
                                                   "/refunds": create_app("POST /json")})

if __name__ == "__main__":
    common.run_gunicorn(app)

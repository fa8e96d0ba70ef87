"""Makes sensitive operations, such as payments, happen once, no matter how often a request is repeated.

This file needs an onced cluster and Python 3.15 or later, and nothing else. Copy it into your project, and
list the requests that must run once:

    app.add_middleware(onced.ASGIMiddleware, protect=["POST /charge"], account=get_account)  # FastAPI, Starlette
    app.wsgi_app = onced.WSGIMiddleware(app.wsgi_app, ["POST /charge"], account=get_account)  # Flask

get_account returns the customer of a request, from your authentication. In Django, use DjangoMiddleware.

Clients send an Idempotency-Key header, and the same key with every retry. For each protected request, the middleware

 1. reads the body, and determines the account, the key, and the fingerprint of the request;
 2. reserves the key. If the operation is done, the client gets the stored response. If it is running or may
    have happened, the client gets an error that says what to do. In both cases, the handler does not run;
 3. runs the handler, and renews the lease of the reservation until the outcome is recorded;
 4. records the outcome: it stores the response, or releases the key if nothing happened, or reports that the
    outcome is unknown;
 5. sends the response.

The status of the response determines the outcome. A handler that knows better sets the response header
Onced-Outcome to executed, declined, not-executed, or unknown. After an exception, the outcome is unknown. If the
framework turns the exception into a response, such as 402, this response can be stored, but it never releases the key.
To notice these exceptions, the middleware wraps a few functions of the framework (see _HOOKS).

The operation ends with its response. Background tasks, and functions that run when a response is closed, run after
the client has it, and their errors do not change the outcome. The code after yield in a dependency of FastAPI often
commits a transaction, so it is a part of the operation. If background tasks run before it, the client gets the response
at once, but it is stored only after that code.

Middleware that authenticates clients or adds CORS headers must run before this one. In FastAPI and Starlette, add it
later. In Django, put it earlier in the list. CORS middleware should expose the headers Idempotency-Replayed and
Retry-After.

An unknown outcome needs an operator, unless the option lookup can settle it. With the option steps, a retry resumes an
operation at the step where it was interrupted. One that is registered with Client.operation needs no retry.

A client that has lost its key sends a new one. With pays, that key is refused if its order is already paid, or may be:

    timeout=30, protect=[onced.Route("POST /orders/{order}/pay", pays=onced.Pays(order="order", lookup=payment_status))]

This file also contains Client and AsyncClient, for operations that do not start with an HTTP request, MemoryClient, for
unit tests, and send_once, for programs that call a protected service.
"""

from ._asgi import ASGIMiddleware
from ._caller import advise, new_key, send_once
from ._caller import Advice as Advice
from ._caller import Response as Response
from ._client import AsyncClient, Client
from ._django import DjangoMiddleware
from ._errors import NotExecuted, OncedError
from ._errors import CODES as CODES
from ._fingerprint import fingerprint as fingerprint
from ._keys import parse_key as parse_key
from ._keys import tenant_of as tenant_of
from ._labeling import Route
from ._labels import Guard
from ._limits import CALL_TIMEOUT as CALL_TIMEOUT
from ._limits import CANCEL_TIMEOUT as CANCEL_TIMEOUT
from ._limits import MAX_DECOMPRESSED as MAX_DECOMPRESSED
from ._limits import MAX_IDLE as MAX_IDLE
from ._limits import NAVIGATION_WAIT as NAVIGATION_WAIT
from ._limits import RECORD_TIMEOUT as RECORD_TIMEOUT
from ._lookups import NOT_FOUND, Question
from ._memory import AsyncMemoryClient, MemoryClient
from ._middleware import current_operation
from ._named import NamedOperation
from ._notices import UnknownOutcome
from ._operation import LOST as LOST
from ._operation import Operation as Operation
from ._orders import Pays
from ._polling import Lookup
from ._problems import error_response
from ._request import Request as Request
from ._signal import Signal
from ._steps import Step
from ._wsgi import WSGIMiddleware

__all__ = ["ASGIMiddleware", "WSGIMiddleware", "DjangoMiddleware", "current_operation", "Client", "AsyncClient",
           "NotExecuted", "OncedError", "new_key", "send_once", "advise", "NOT_FOUND", "Question", "Lookup", "Step",
           "Signal", "UnknownOutcome", "MemoryClient", "AsyncMemoryClient", "Guard", "Route", "Pays",
           "NamedOperation", "error_response"]

"""Pages for browsers.

The Go package errorpage is the reference. An earlier request with the same key may have run, so no page says that
nothing happened.
"""

from __future__ import annotations

import re

from ._errors import OncedError
from ._request import Request

_RELOAD = "Wait a moment, then reload this page. If your browser asks to send a form again, allow it. Do not start over."
_CHECK_FIRST = "If you have tried this before, check whether it went through before you start over."
_CONTACT = "Do not start over until you have checked your account or contacted us."

# (code, advice, or both, title, what has happened, next step). The first match applies, and the last row matches all.
_PAGE_TEXTS = [
    ("idempotency_conflict", "This form was already sent",
     "It was first sent with different details, and that request may have gone through. Your changes were not applied.",
     _CONTACT),
    ("key_expired", "This form was already sent",
     "That request may have gone through, but its result is no longer available.", _CONTACT),
    ("response_not_kept", "This request was already sent",
     "Your request was processed, but we cannot show its result again.", _CONTACT),
    ("guard_already_done", "This has already been done",
     "An earlier request for the same thing was processed, so we did not process it again.", _CONTACT),
    ("guard_in_progress same_key", "We are still working on an earlier request",
     "It is for the same thing, so this one has to wait.", _RELOAD),
    ("guard_outcome_unknown same_key", "We could not confirm an earlier request yet",
     "It was for the same thing, and may have gone through.", _RELOAD),
    ("guard_outcome_unknown", "We could not confirm an earlier request",
     "It was for the same thing, and may have gone through.", _CONTACT),
    ("stop", "We could not confirm your request", "It may have gone through.", _CONTACT),
    ("outcome_unknown", "We could not confirm your request yet", "It may have gone through.", _RELOAD),
    ("request_in_progress", "We are still working on your request", "It is taking longer than usual.", _RELOAD),
    ("same_key", "Please try again in a moment", "We cannot complete your request right now.", _RELOAD),
    ("unauthenticated", "Please sign in", "You are not signed in, or your session has ended.", _CHECK_FIRST),
    ("request_too_large", "This form is too large",
     "Go back, and choose smaller files or enter less text.", _CHECK_FIRST),
    ("", "We could not accept this request", "The page that sent it may be out of date.", _CHECK_FIRST),
]

_PAGE = """<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<meta name="color-scheme" content="light dark">
<title>%s</title>
<style>
body { font: 1.125rem/1.5 system-ui, sans-serif; max-width: 34rem; margin: 12vh auto; padding: 0 1.25rem; overflow-wrap: anywhere }
h1 { font-size: 1.625rem; line-height: 1.25 }
footer { margin-top: 2.5rem; border-top: 1px solid #8886; font-size: .8125rem; opacity: .7 }
</style>
<main>
<h1>%s</h1>
<p>%s</p>
<p>%s</p>
<p><a href="%s">Back to the website</a></p>
</main>
<footer>
<p>Details for support: <code>%s</code>: %s</p>
<p></p>
</footer>
</html>
"""


def _is_navigation(request: Request) -> bool:
    """Reports whether a browser shows the response to a request as a page."""
    mode = request.header("Sec-Fetch-Mode")  # Browsers send it only over HTTPS and to localhost.
    return mode == "navigate" if mode else (request.header("Accept") or "").startswith("text/html,application/xhtml+xml")


def _back_link(request: Request) -> str:
    """Returns the page that sent a request, or "/". It never leads to another host."""
    found = re.fullmatch(r"https?://([^/]+)(/[\w%?~-][!-~]*)", request.header("Referer") or "", re.ASCII)
    return found[2] if found and found[1] == request.header("Host") else "/"


def _page(error: OncedError, request: Request) -> bytes:
    names = error.code, error.retry, f"{error.code} {error.retry}", ""
    _, title, what, step = next(row for row in _PAGE_TEXTS if row[0] in names)
    entities = str.maketrans({"<": "&lt;", ">": "&gt;", "&": "&amp;", "'": "&#39;", '"': "&#34;"})
    link, code, detail = (str(text).translate(entities) for text in (_back_link(request), error.code, error.detail))
    return (_PAGE % (title, title, what, step, link, code, detail)).encode(errors="replace")

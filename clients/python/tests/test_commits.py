"""FastAPI runs the code after yield in a dependency only after the background tasks. That code often commits."""

import asyncio
import unittest

import shops
import support
from support import onced

SCOPE = {"type": "http", "method": "POST", "path": "/charge", "query_string": b"", "headers": [(b"idempotency-key", b"k")]}


class BackgroundTasks(unittest.IsolatedAsyncioTestCase):
    buffers = False  # Middleware between onced and the router passes the response through a queue.

    async def start(self, commit_error=None, task_error=None, **options):
        """Returns the running request, after its client has the response. The task waits for self.proceed."""
        support.require("fastapi")
        import fastapi
        self.client, self.proceed, self.events = onced.MemoryClient(log=shops.QUIET), asyncio.Event(), []

        async def session():
            yield
            if commit_error:
                raise commit_error
            self.events.append("commit")

        async def mail():
            await self.proceed.wait()
            if task_error:
                raise task_error
            self.events.append("mail")

        app = fastapi.FastAPI()

        @app.post("/charge", status_code=201, dependencies=[fastapi.Depends(session)])
        async def charge(tasks: fastapi.BackgroundTasks):
            tasks.add_task(mail)

        if self.buffers:
            app.middleware("http")(lambda request, call_next: call_next(request))
        app.add_middleware(onced.ASGIMiddleware, protect=["POST /charge"], account="shared", client=self.client, **options)
        received, sent = asyncio.Queue(), asyncio.Queue()
        received.put_nowait({"type": "http.request"})
        request = asyncio.ensure_future(app(dict(SCOPE), received.get, sent.put))
        start, body = [await asyncio.wait_for(sent.get(), support.TIMEOUT) for _ in range(2)]
        self.assertEqual((start["status"], body["body"], self.state()), (201, b"null", "in_progress"))
        return request

    def state(self):
        return self.client.get("k")["state"]

    async def test_success_is_stored_after_the_commit(self):
        request = await self.start()
        self.proceed.set()
        await request
        self.assertEqual((self.state(), self.events), ("completed", ["mail", "commit"]))

    async def test_failure_is_unknown(self):
        for errors in {"commit_error": OSError}, {"task_error": OSError}, {"task_error": onced.NotExecuted}:
            request = await self.start(**errors)
            self.proceed.set()
            await asyncio.gather(request, return_exceptions=True)
            self.assertEqual((self.state(), "commit" in self.events), ("unknown", False), errors)

    async def test_timeout_does_not_cancel_the_tasks(self):
        request = await self.start(timeout=0.5)
        asyncio.get_running_loop().call_later(0.7, self.proceed.set)
        await request
        self.assertEqual((self.state(), self.events), ("completed", ["mail", "commit"]))


class BehindOtherMiddleware(BackgroundTasks):
    buffers = True

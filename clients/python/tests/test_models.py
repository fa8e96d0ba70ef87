"""Rows of SQLModel and SQLAlchemy whose fields are not loaded, as requests and as results."""

import dataclasses
import itertools
import unittest
from typing import Any
from unittest import mock

from support import onced, skip

try:
    import pydantic
    import sqlalchemy
    from sqlalchemy import orm
    from sqlmodel import Field, Session, SQLModel
except ImportError as error:
    skip(str(error))


class Fields(SQLModel):
    id: int | None = Field(default=None, primary_key=True)
    amount: int
    note: str = "rent"


class Payout(Fields, table=True):
    pass


class Computed(Fields, table=True):
    @pydantic.computed_field
    def euros(self) -> float:
        return self.amount / 100


class Serialized(Fields, table=True):
    @pydantic.model_serializer
    def only_amount(self):
        return {"amount": self.amount}


class Wrapped(Fields, table=True):
    @pydantic.model_serializer(mode="wrap")
    def with_kind(self, dump):
        return {"kind": "payout", **dump(self)}


class Overridden(Fields, table=True):
    def model_dump(self):
        return super().model_dump(exclude={"note"})


class Excluded(Fields, table=True):
    note: str = Field(default="rent", exclude=True)


class Base(orm.DeclarativeBase):
    metadata = SQLModel.metadata
    id: orm.Mapped[int] = orm.mapped_column(primary_key=True)
    amount: orm.Mapped[int]


class Reading(Base):
    __tablename__ = "reading"

    def to_dict(self):
        return {"amount": self.amount}


class Copying(Base):
    __tablename__ = "copying"

    def to_dict(self):
        return {name: value for name, value in vars(self).items() if not name.startswith("_")}


class Envelope(pydantic.BaseModel):
    content: Any


class Reference(Envelope):
    @pydantic.field_serializer("content")
    def only_id(self, row):
        return row.id


@dataclasses.dataclass
class Box:
    content: Any


@dataclasses.dataclass(slots=True)
class SlottedBox:
    content: Any


NESTINGS = [lambda row: row, lambda row: {"rows": [(row,)]}, Box, lambda row: Envelope(content={"rows": [Box(row)]}),
            lambda row: Envelope(content=SlottedBox(row))]


class Case(unittest.TestCase):
    def setUp(self):
        self.client, self.keys = onced.MemoryClient(), map(str, itertools.count())
        self.engine = sqlalchemy.create_engine("sqlite://")
        self.addCleanup(self.engine.dispose)
        SQLModel.metadata.create_all(self.engine)

    def expired(self, kind=Payout):
        session, row = self.enterContext(Session(self.engine)), kind(amount=10)
        session.add(row)
        session.commit()
        return row

    def loaded(self, kind=Payout):
        row = self.expired(kind)
        orm.object_session(row).refresh(row)
        return row

    def partly_expired(self, kind=Payout):
        row = self.loaded(kind)
        orm.object_session(row).expire(row, ["amount"])
        return row

    def closed(self):
        row = self.expired()
        orm.object_session(row).close()
        return row

    def deferred(self, kind=Payout):
        with Session(self.engine) as session:
            return session.get(kind, self.loaded(kind).id, options=[orm.defer(kind.note)])

    def incomplete(self):
        """Yields values whose dumps lack a field, and its name."""
        for nest in NESTINGS:
            for create in self.expired, self.partly_expired, self.closed:
                yield nest(create()), "amount"
            yield nest(self.deferred()), "note"
        for kind in Computed, Wrapped, Overridden, Copying:
            yield self.expired(kind), "amount"

    def complete(self):
        yield from (nest(self.loaded()) for nest in NESTINGS)
        yield from (self.deferred(kind) for kind in (Serialized, Overridden, Excluded))
        yield from (self.expired(kind) for kind in (Serialized, Reading))
        yield from (Reference(content=row) for row in (self.expired(), self.deferred()))
        yield Payout(amount=10)


class Requests(Case):
    def setUp(self):
        super().setUp()
        self.warned = self.enterContext(mock.patch.object(onced, "_warned", set()))

    def test_warning(self):
        for request, name in self.incomplete():
            self.warned.clear()
            with self.subTest(type(request)), self.assertLogs(self.client.log) as logs:
                self.assertEqual(self.client.once(next(self.keys), lambda: "paid", request), "paid")
                self.assertRegex(logs.output[0], f"WARNING.*'{name}'.* not loaded")

    def test_fingerprint_is_that_of_the_dump(self):
        row, queries = self.expired(), []
        sqlalchemy.event.listen(self.engine, "before_cursor_execute", lambda *query: queries.append(query))
        self.client.once("key", lambda: "first", {})
        with self.assertLogs(self.client.log) as logs:
            self.assertEqual([self.client.once("key", self.fail, row) for _ in range(2)], ["first"] * 2)
        self.assertEqual((queries, len(logs.output)), ([], 1))

    def test_no_warning(self):
        for request in self.complete():
            with self.subTest(type(request)), self.assertNoLogs(self.client.log):
                self.client.once(next(self.keys), int, request)

    def test_field_without_a_value(self):
        with self.assertLogs(self.client.log):
            self.client.once("key", int, Envelope.model_construct())

    def test_input_of_a_named_operation(self):
        pay = self.client.operation("pay", self.fail, timeout=30)
        with self.assertRaisesRegex(onced.OncedError, "nothing was started.* Payout"):
            pay("key", {"row": self.expired()}, account="ann")


class Results(Case):
    def check_not_kept(self, call):
        with self.assertRaises(onced.OncedError) as raised:
            call()
        self.assertEqual(raised.exception.code, "response_not_kept")

    def test_not_stored(self):
        for (result, name), key in zip(self.incomplete(), self.keys):
            with self.subTest(type(result)), self.assertLogs(self.client.log) as logs:
                self.assertIs(self.client.once(key, mock.Mock(return_value=result)), result)
                self.assertRegex(logs.output[0], f"'{name}'.*session.refresh")
                self.check_not_kept(lambda key=key: self.client.once(key, self.fail))

    def test_stored(self):
        for result, key in zip([*self.complete(), Envelope.model_construct(), Payout()], self.keys):
            with self.subTest(type(result)), self.assertNoLogs(self.client.log):
                self.assertEqual(self.client.once(key, mock.Mock(return_value=result)), self.client.once(key, self.fail))

    def test_step(self):
        """A later attempt gets the row from the lookup."""
        rows, charge = [], mock.Mock(side_effect=lambda _: self.expired())

        def checkout(operation, _input):
            rows.append(operation.step("charge", charge, lookup=lambda _: self.expired()))
            if len(rows) == 1:
                raise OSError("the mail server is down")

        with self.assertLogs(self.client.log), self.assertRaises(onced.OncedError):
            self.client.operation("checkout", checkout, timeout=30)("key", {}, account="ann")
        self.client.resume()
        self.assertEqual(([row.amount for row in rows], charge.call_count), ([10, 10], 1))

    def test_named_operation(self):
        function = mock.Mock(return_value=self.expired())
        pay = self.client.operation("pay", function, timeout=30)
        with self.assertLogs(self.client.log):
            for _ in range(2):
                self.check_not_kept(lambda: pay("key", {}, account="ann"))
        function.assert_called_once()

    def test_lookup(self):
        self.client.stage_unknown("key")
        with self.assertLogs(self.client.log) as logs, self.assertRaisesRegex(onced.OncedError, "outcome_unknown"):
            self.client.once("key", self.fail, timeout=30, lookup=lambda _: [self.expired()])
        self.assertIn("session.refresh", logs.output[0])

    def test_lookup_of_a_middleware(self):
        responses = onced._FoundResponses(1000, frozenset(), False)
        with self.assertRaisesRegex(TypeError, "not loaded"):
            responses({"status": 201, "body": self.expired()})

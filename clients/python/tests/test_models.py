"""Rows of SQLModel and SQLAlchemy whose fields are not loaded, as requests and as results."""

import dataclasses
import itertools
import logging
import sys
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


def generated(*arguments, **options):
    return Field(default=None, sa_column=sqlalchemy.Column(sqlalchemy.Integer, *arguments, **options))


class Generated(Fields, table=True):
    __mapper_args__ = {"eager_defaults": False}  # as with MySQL, which has no RETURNING
    created: int | None = generated(server_default="1")
    drawn: int | None = generated(default=sqlalchemy.func.abs(1))
    updated: int | None = generated(onupdate=sqlalchemy.func.abs(1))
    triggered: int | None = generated(server_onupdate=sqlalchemy.FetchedValue())


class Defaulted(SQLModel, table=True):
    id: int | None = generated(primary_key=True, server_default="1")
    amount: int = generated(server_default="0")


class Unassigned(Fields, table=True):
    reason: str | None


SCAN = sqlalchemy.Column("scan", sqlalchemy.String)


class Scanned(Fields, table=True):
    __mapper_args__ = {"properties": {"scan": orm.deferred(SCAN)}}
    scan: str | None = Field(sa_column=SCAN)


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


class Transfer(Base):
    __tablename__ = "transfer"
    __mapper_args__ = {"polymorphic_on": "kind"}
    kind: orm.Mapped[str] = orm.mapped_column()
    fee = orm.column_property(sqlalchemy.literal(1) + 1)

    def to_dict(self):
        return {"amount": self.amount}


class Wire(Transfer):
    __mapper_args__ = {"polymorphic_identity": "wire"}
    bank: orm.Mapped[str | None]


class Public(pydantic.BaseModel):
    row: Fields | None = None
    rows: list[Fields] = []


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
        self.client, self.keys = onced.MemoryClient(log=logging.getLogger("models")), map(str, itertools.count())
        self.warned = self.enterContext(mock.patch.object(onced, "_warned", set()))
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

    def partly_expired(self, kind=Payout, name="amount"):
        row = self.loaded(kind)
        orm.object_session(row).expire(row, [name])
        return row

    def incremented(self, kind=Payout):
        row = self.loaded(kind)
        row.amount = kind.amount + 1
        orm.object_session(row).flush()
        return row

    def partly_refreshed(self, kind=Payout, name="id"):
        row = self.expired(kind)
        orm.object_session(row).refresh(row, [name])
        return row

    def rolled_back(self):
        row = self.loaded()
        orm.object_session(row).rollback()
        return row

    def inserted(self, kind):
        with Session(self.engine, expire_on_commit=False) as session:
            session.add(row := kind(amount=10))
            session.commit()
        return row

    def updated(self, end, kind=Generated):
        with Session(self.engine, expire_on_commit=False) as session:
            row = session.get(kind, self.loaded(kind).id)
            row.amount = 20
            end(session)
        return row

    def queried(self, kind, *options, saved_as=None):
        row_id = self.loaded(saved_as or kind).id
        return self.enterContext(Session(self.engine)).get(kind, row_id, options=options)

    def refreshed_with_load_only(self):
        row = self.queried(Payout, orm.load_only(Payout.amount))
        orm.object_session(row).commit()
        orm.object_session(row).refresh(row)
        return row

    def closed(self):
        row = self.expired()
        orm.object_session(row).close()
        return row

    def deferred(self, kind=Payout):
        with Session(self.engine) as session:
            return session.get(kind, self.loaded(kind).id, options=[orm.defer(kind.note)])

    def emptied(self):
        """Yields values whose rows a commit or a rollback has emptied, and the name of a field."""
        for nest in NESTINGS:
            for create in self.expired, self.partly_refreshed, self.rolled_back, self.closed:
                yield nest(create()), "amount"
        for kind in Computed, Wrapped, Overridden, Copying, Generated:
            yield self.expired(kind), "amount"
            if kind is not Copying:  # It has only one other column, which an SQL expression could have set.
                yield self.partly_refreshed(kind), "amount"
        yield self.partly_refreshed(name="note"), "amount"
        yield Public(rows=[self.partly_refreshed(Generated)]), "amount"
        yield self.expired(Defaulted), "amount"

    def incomplete(self):
        """Yields values whose dumps lack only some fields, such as those that the database sets, and a name."""
        for nest in NESTINGS:
            yield nest(self.deferred()), "note"
            yield nest(self.updated(Session.flush)), "updated"
            yield nest(self.incremented()), "amount"
            yield nest(self.partly_expired()), "amount"
        yield self.updated(Session.commit), "triggered"
        yield self.inserted(Generated), "created"
        yield self.inserted(Unassigned), "reason"
        yield self.queried(Payout, orm.load_only(Payout.amount)), "note"
        yield self.refreshed_with_load_only(), "note"
        yield self.loaded(Scanned), "scan"
        yield Payout(), "amount"

    def complete(self):
        yield from (nest(self.loaded()) for nest in NESTINGS)
        yield from (self.deferred(Excluded), self.queried(Transfer, saved_as=Wire), self.inserted(Wire))
        yield Public(row=self.updated(Session.commit), rows=[self.partly_expired(Unassigned, "reason")])
        yield from (self.expired(kind) for kind in (Serialized, Reading))
        yield self.incremented(Reading)
        yield Reference(content=self.expired())
        yield Payout(amount=10)


class Requests(Case):
    def test_warning(self):
        for request, name in itertools.chain(self.emptied(), self.incomplete()):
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
        for (result, name), key in zip(self.emptied(), self.keys, strict=False):
            with self.subTest(type(result)), self.assertLogs(self.client.log) as logs:
                self.assertIs(self.client.once(key, mock.Mock(return_value=result)), result)
                self.assertRegex(logs.output[0], f"'{name}'.*session.refresh")
                self.check_not_kept(lambda key=key: self.client.once(key, self.fail))

    def test_stored(self):
        for result, key in zip([*self.complete(), Envelope.model_construct()], self.keys, strict=False):
            with self.subTest(type(result)), self.assertNoLogs(self.client.log):
                self.assertEqual(self.client.once(key, mock.Mock(return_value=result)), self.client.once(key, self.fail))

    def test_stored_with_a_warning(self):
        omitting = [self.deferred(Serialized), self.deferred(Overridden)]
        for (result, name), key in zip([*self.incomplete(), *((row, "note") for row in omitting)], self.keys, strict=False):
            self.warned.clear()
            with self.subTest(name, kind=type(result)), self.assertLogs(self.client.log) as logs:
                first = self.client.once(key, mock.Mock(return_value=result))
                self.assertEqual(self.client.once(key, self.fail), first)
                self.assertEqual(self.client.once(f"other {key}", mock.Mock(return_value=result)), first)
                if isinstance(result, SQLModel):
                    self.assertEqual(first, result.model_dump())
                self.assertEqual(len(logs.output), 1)
                self.assertRegex(logs.output[0], f"is stored with .*'{name}'")

    def test_step_with_a_generated_column(self):
        row = self.updated(Session.commit)

        def checkout(operation, _input):
            return operation.step("charge", lambda _: row)["amount"]

        with self.assertLogs(self.client.log):
            self.assertEqual(self.client.operation("checkout", checkout, timeout=30)("key", {}, account="ann"), 20)

    def test_no_search_without_sqlalchemy(self):
        with mock.patch.dict(sys.modules), mock.patch.object(onced, "_dumped_parts") as search:
            del sys.modules["sqlalchemy"]
            onced._encode_result(Envelope(content=1), self.client.log)
        search.assert_not_called()

    def test_search_skips_scalars(self):
        value = Envelope(content=[1, "a", Envelope(content=1.5)])
        self.assertEqual([kind for _, kind, _ in onced._dumped_parts(value)], [Envelope, list, Envelope])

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
            responses({"status": 201, "body": self.expired()}, self.client.log)

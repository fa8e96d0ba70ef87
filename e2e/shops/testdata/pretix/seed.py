"""Creates an event with two kinds of tickets, and a token for the staff API."""

from datetime import timedelta

import django
from django.utils.timezone import now
from django_scopes import scopes_disabled

django.setup()

from pretix.base.models import Organizer  # noqa: E402

with scopes_disabled():
    organizer = Organizer.objects.create(name="Town Hall", slug="hall")
    team = organizer.teams.create(name="Staff", all_events=True, all_event_permissions=True)
    team.tokens.create(name="Tests", token="staff")
    event = organizer.events.create(
        name="Concert", slug="concert", currency="EUR", date_from=now() + timedelta(days=90), live=True, plugins="cardpay"
    )
    event.settings.invoice_address_asked = False
    event.settings.change_allow_user_variation = True
    ticket = event.items.create(name="Ticket", default_price=20)
    quota = event.quotas.create(name="Tickets", size=None)
    quota.items.add(ticket)
    quota.variations.add(ticket.variations.create(value="Standing"), ticket.variations.create(value="Seat", default_price=30))

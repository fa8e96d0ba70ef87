"""Runs the shop in a single process. The first start creates its tables, two products, and a voucher."""

import os
from decimal import Decimal

from django.apps import apps
from django.conf import settings
from django.core.management import call_command
from django.core.servers.basehttp import run
from django.core.wsgi import get_wsgi_application
from django.db import connection

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
application = get_wsgi_application()

if not connection.introspection.table_names():
    from oscar.test import factories

    settings.MIGRATION_MODULES = dict.fromkeys(apps.app_configs)  # Creating the tables directly is much faster.
    call_command("migrate", run_syncdb=True, verbosity=0)
    factories.ProductClassFactory(name="Download", requires_shipping=False)
    for title, price in ("Book", "12.50"), ("Sample", "0"):
        factories.create_product(title=title, product_class="Download", price=Decimal(price), num_in_stock=1000)
    factories.create_voucher(code="SAVE20")

if settings.PROTECTED:
    from checkout import provider, views

    provider.TIMEOUT, views.TIME_LIMIT = 4, int(os.environ.get("TIME_LIMIT", 6))  # Each crash makes a test wait for the time limit.

run("127.0.0.1", int(os.environ["PORT"]), application, threading=True)

"""A payment plugin for pretix that charges the provider of the tests. It knows nothing of onced."""

from django.apps import AppConfig


class Plugin(AppConfig):
    name = "cardpay"

    class PretixPluginMeta:
        name = "Card"
        version = "1"

    def ready(self) -> None:
        from . import payment  # noqa: F401

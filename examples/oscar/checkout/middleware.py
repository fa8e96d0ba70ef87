"""Keeps a purchase through a login. Oscar would move its items to the account's basket, which has another order number."""

from typing import Any

from django.db import transaction
from oscar.apps.basket import middleware


class BasketMiddleware(middleware.BasketMiddleware):
    def get_cookie_basket(self, cookie_key: str, request: Any, manager: Any) -> Any:
        """Gives a guest's basket to the account if it may have been charged. Oscar then finds it by its owner."""
        basket = super().get_cookie_basket(cookie_key, request, manager)
        if not request.user.is_authenticated or not hasattr(basket, "purchase"):
            return basket
        with transaction.atomic():
            if manager.filter(id=basket.id).update(owner=request.user):  # Another tab may have submitted it.
                for other in manager.filter(owner=request.user).exclude(id=basket.id):
                    self.merge_baskets(basket, other)
        request.cookies_to_delete.append(cookie_key)
        return None

"""An MCP server whose tool charges a card once for each key."""

from mcp.server.auth.provider import AccessToken
from mcp.server.auth.settings import AuthSettings
from mcp.server.mcpserver import MCPServer
from pydantic import AnyHttpUrl

from once import Key, register_once
from shop import USERS, Declined, charge_card


class Verifier:
    async def verify_token(self, token: str) -> AccessToken | None:
        if token not in USERS:
            return None
        return AccessToken(token=token, client_id="agent", scopes=[], subject=USERS[token])


async def charge(idempotency_key: Key, card: str, amount: int, currency: str = "eur") -> dict[str, str]:
    """Charges a card."""
    try:
        return {"status": "paid", "id": await charge_card(card, amount, currency)}
    except Declined as error:
        return {"status": "declined", "reason": str(error)}


auth = AuthSettings(issuer_url=AnyHttpUrl("https://login.example.com"), resource_server_url=None)
server = MCPServer("shop", token_verifier=Verifier(), auth=auth)
register_once(server, charge)
app = server.streamable_http_app(stateless_http=True)

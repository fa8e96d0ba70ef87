"""A shop in which every request to pay is a new charge. The gateway in front of it lets each order be paid once."""

from fastapi import FastAPI, HTTPException
from pydantic import BaseModel

app = FastAPI()


class Payment(BaseModel):
    card: str
    amount: int
    email: str | None = None


class Charge(BaseModel):
    id: str
    order: str
    amount: int


charges: list[Charge] = []  # plays your payment provider, until a restart


@app.post("/orders/{order}/pay", status_code=201)
async def pay(order: str, payment: Payment) -> Charge:
    if payment.card != "4242424242424242":
        raise HTTPException(402, "the card was declined")

    charge = Charge(id=f"ch_{len(charges) + 1}", order=order, amount=payment.amount)
    charges.append(charge)

    if not payment.email:  # stands for any error after the charge
        raise HTTPException(400, "the receipt needs an email address")
    return charge


@app.get("/orders/{order}/payment")
async def payment_status(order: str) -> dict[str, str]:
    """The gateway calls this route before each attempt to pay."""
    return {"status": "paid" if any(charge.order == order for charge in charges) else "unpaid"}

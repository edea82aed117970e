"""A web shop that keeps its sessions, a counter and a lock in quoit.

    pip install . fastapi uvicorn
    uvicorn --app-dir examples shop:app
    curl -X POST 'localhost:8000/login?name=Ada'

It runs in memory. STORE=file:./data keeps the data in a directory that several servers on one machine can
share, and STORE=redis://host1,host2,host3 on a cluster.
"""

import os
import secrets
from typing import Annotated

from fastapi import Cookie, FastAPI, HTTPException, Query, Response

import quoit

SESSION_SECONDS = 3600
app = FastAPI()
db = quoit.connect(os.environ.get("STORE", "memory:"), decode_responses=True)


@app.post("/login")
def login(name: str, response: Response) -> str:
    """Begin a session, which ends after an hour."""
    session = secrets.token_urlsafe()
    db.set(f"session:{session}", name, ex=SESSION_SECONDS)
    response.set_cookie("session", session, httponly=True)
    return f"Welcome, {name}"


@app.get("/")
def front_page() -> dict[str, int]:
    """Count the visitors."""
    return {"visits": db.incr("visits"), "left": int(db.get("stock") or 0)}


@app.put("/stock")
def deliver(pieces: Annotated[int, Query(ge=0)]) -> None:
    """Fill the shelf. Without the lock, a sale could overwrite the new stock."""
    with db.lock("shelf", timeout=10):
        db.set("stock", pieces)


@app.post("/buy")
def buy(session: Annotated[str, Cookie()] = "") -> str:
    """Sell one piece. The lock keeps two customers from getting the last one."""
    name = db.get(f"session:{session}")
    if name is None:
        raise HTTPException(401, "Log in first")
    with db.lock("shelf", timeout=10):
        left = int(db.get("stock") or 0)
        if not left:
            raise HTTPException(409, "Sold out")
        db.set("stock", left - 1)
    return f"Sold to {name}"

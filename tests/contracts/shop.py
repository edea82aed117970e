"""Libraries that the tests of contracts load."""


def library(keys, body, name="rule"):
    """A library with one contract, whose callback has this body."""
    return (
        f"#!lua name={name}\nredis.register_contract{{name='{name}', keys='{keys}', "
        f"callback=function(key, old, new) {body} end}}"
    )


STOCK = library(
    "stock:*",
    "if new and not (tonumber(new) and tonumber(new) >= 0) then "
    "return redis.error_reply('REFUSED out of stock') end",
    "stock",
)
OUT = "REFUSED out of stock"
DISCARDED = f"EXECABORT Transaction discarded because of: {OUT}"

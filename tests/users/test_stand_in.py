"""A server that stands in for a stopped node, and lacks the password of that node's settings."""


def test_it_stores_nopass_only_when_it_is_told_to(cluster):
    admin = cluster.line()
    logins = admin.connection.gateway.access.logins
    logins.lacks_password = True
    assert "nothing was changed" in str(admin("ACL SETUSER default -flushall"))
    assert not logins.stored
    assert admin("ACL SETUSER shop on +@all") == b"OK"
    assert admin("ACL SETUSER default nopass -flushall") == b"OK"

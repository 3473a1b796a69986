"""Operations on ACLs, SCRAM users and client quotas. Start with `acls.py`."""

HOSTILE = "<img src=x onerror=alert(1)><script>alert(2)</script>"
"""Text of users, which a page must show as text."""

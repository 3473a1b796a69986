"""The balancer, which runs on the active controller.

It reads the metadata image, the current and predicted load (`Outlook`), and disk usage, and asks the controller to move
leaders and replicas. Each move becomes an event with its reason, the predicted load and later the actual load. `survey`
converts the cluster to numbers, `policy` decides, and `move_history` remembers earlier moves. `service` runs the loop,
and `orders` handles the requests of operators.
"""

"""lengthen_history.py CONTROLLER NUMBER: makes a controller's history repeat its newest config up to NUMBER."""
import sys

from history_cluster import Controller

Controller(sys.argv[1]).jump(int(sys.argv[2]))

"""The job that the Python queues run."""
import os


def record(number):
    with open(os.environ["JOB_RECORD"], "a") as file:
        file.write(f"{number}\n")
    return number

"""Parts of a schedd's job_queue.log."""

START = "107 1 CreationTimestamp 1700000000\n101 0.0 Job Machine\n103 0.0 NextClusterNum 1\n"


def submitted(number):
    """Return the transaction in which alice submits the cluster with this number."""
    return (
        f"105 \n103 0.0 NextClusterNum {number + 1}\n101 0{number}.-1 Job Machine\n"
        f'103 0{number}.-1 Owner "alice"\n103 0{number}.-1 Iwd "/home/a b"\n106 \n'
    )

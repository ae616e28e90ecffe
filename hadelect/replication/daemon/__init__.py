"""One replication daemon: it joins the policy with the store, the network, HAD and operators."""

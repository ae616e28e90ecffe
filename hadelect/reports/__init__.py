"""What hadelect says about a pool: its status, its faults and its history."""

"""What etcd's protocol needs beyond the operations of `commands`; format 4 of the log."""

<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>hadelect</short>
  <description>The members of a hadelect pool elect a leader and replicate the scheduler's state. These are the default ports of HAD_LIST and REPLICATION_LIST.</description>
  <port protocol="tcp" port="51450"/>
  <port protocol="udp" port="51450"/>
  <port protocol="tcp" port="41450"/>
</service>

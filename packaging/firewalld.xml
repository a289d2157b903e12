<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>lvskeeper</short>
  <description>What the directors of a pair or a cluster send each other, with the default ports. Copies of connections have no authentication, so open it only to the other directors.</description>
  <protocol value="112"/>
  <protocol value="51"/>
  <port protocol="tcp" port="7443"/>
  <port protocol="udp" port="7443"/>
  <port protocol="udp" port="3780"/>
  <port protocol="udp" port="8848"/>
  <port protocol="udp" port="3784"/>
  <port protocol="udp" port="4784"/>
</service>
